# SPDX-License-Identifier: Apache-2.0
"""`tally lock` holds a lock for as long as its command runs."""
import json
import os
import pty
import signal
import subprocess
from pathlib import Path

import pytest
from tallytest import DEADLINE_S, Client, run, wait_for
from tallytest.mount import start_proxy

# The arguments; the exit status and a part of the error message.
CASES = {
    "success": (["x", "--", "true"], 0, ""),
    "failure": (["x", "--", "sh", "-c", "exit 7"], 7, ""),
    "killed": (["x", "--", "sh", "-c", "kill -KILL $$"], 137, ""),
    "no_such_command": (["x", "--", "/nonexistent/none"], 127, "none: No such file"),
    "no_command": (["x"], 2, "expected NAME -- COMMAND"),
    "conflicting_options": ("-n --wait 1 x -- true".split(), 2, ""),
    "short_lease": ("--lease 1 x -- true".split(), 2, ""),
    "held": ("x -- tally lock -n x -- true".split(), 1, "x: the lock is held by another client"),
    "held_in_json": ("--json x -- tally --json lock --wait 0 x -- true".split(), 1,
                     '"code":"TALLY_ELOCKED"'),
    "lost_at_the_end": ("--lease 300 x -- env -u TALLY_URL -u TALLY_KEY "  # as the administrator
                        "tally lock release x --yes".split(), 4, "lock was lost"),
    "shared_twice": ("--shared x -- tally lock -n --shared x -- true".split(), 0, ""),
    "shared_and_exclusive": ("--shared x -- tally lock -n x -- true".split(), 1, ""),
    **{verb: ([verb, "true"], 2, f"`tally lock {verb} -- true`")
       for verb in ("break", "unlock", "rm", "status", "force-unlock", "relase", "Release")},
    "verb_after_the_name": ("x release".split(), 2, "`tally lock release x`"),
    "named_like_a_verb": ("release -- true".split(), 0, ""),
    "late_separator": ("release true -- x".split(), 2, "looks like a subcommand"),
    "release_of_no_lock": ("release true".split(), 1, ""),
    "release_with_a_command": ("release echo x".split(), 2, "number of a session"),
    "no_daemon": ("-s /nonexistent/sock --timeout 1 x -- true".split(), 3, ""),
}


@pytest.mark.parametrize("case", CASES)
def test_exit_status(shared_node, case):
    arguments, status, text = CASES[case]
    assert text in shared_node.tally("lock", *arguments, status=status).err


def test_an_ignored_sighup_stays_ignored(shared_node):
    """timeout(1) would act on it, if it were forwarded."""
    step = 'trap "exit 7" WINCH; kill -HUP $0; kill -WINCH $0; while sleep 0.1; do :; done'
    job = f"kill -HUP $$; timeout 600 sh -c '{step}' $0"
    run("sh", "-c", 'exec nohup tally lock nohup -- sh -c "$0" $$', job, status=7,
        env=shared_node.remote_env())


def test_the_command_gets_its_options_and_the_name(shared_node):
    result = shared_node.tally("lock", "x", "--", "sh", "-c", "echo $TALLY_LOCK --n $#",
                               "--", "-n", "--json")
    assert result.out == "x --n 2\n"


@pytest.mark.parametrize("environment", [{}, {"TALLY_TENANT": "default"}])
def test_the_command_acts_on_the_tenant_of_the_lock(node, environment):
    node.tally("tenant", "create", "shop")
    for tenant in "default", "shop":
        node.tally("-t", tenant, "set", "a", tenant)
    node.tally("-t", "shop", "lock", "x", "--", "sh", "-c",
               'tally set b "$(tally get a) $(tally -t default get a)"', env=environment,
               on_socket=True)  # an API key has only one tenant
    assert node.tally("-t", "shop", "get", "b").out.strip() == "shop default"


def start(sandbox, node, *arguments):
    return sandbox.spawn("tally", "lock", *arguments, env=node.remote_env(), stdin=subprocess.PIPE,
                         stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def hold(sandbox, node, *arguments):
    """Return a process that holds the lock until finish()."""
    holder = start(sandbox, node, *arguments, "--", "sh", "-c", "echo started; exec cat")
    assert holder.stdout.readline() == "started\n"
    return holder


def finish(process):
    """Return the exit status and the remaining output."""
    output, _ = process.communicate(timeout=DEADLINE_S)
    return process.returncode, output


def has_waiter(node, name):
    return '"granted":false' in node.api.request("GET", f"lock?key={name}").text


def enqueue(sandbox, node, name, *options):
    waiter = start(sandbox, node, *options, name, "--", "echo", "ran")
    wait_for(lambda: has_waiter(node, name), "a waiter")
    return waiter


def test_a_waiter_runs_after_the_holder(sandbox, shared_node):
    holder = hold(sandbox, shared_node, "turn")
    waiter = enqueue(sandbox, shared_node, "turn")
    assert finish(holder) == (0, "")
    assert finish(waiter) == (0, "ran\n")


def test_an_interrupted_waiter_runs_nothing(sandbox, shared_node):
    holder = hold(sandbox, shared_node, "interrupted")
    waiter = enqueue(sandbox, shared_node, "interrupted")
    waiter.terminate()
    assert finish(waiter) in ((143, ""), (-signal.SIGTERM, ""))
    assert finish(holder) == (0, "")


def test_a_waiter_whose_poll_fails_asks_again_before_giving_up(sandbox, node):
    gate = sandbox.write("hold", "")
    proxy = start_proxy(sandbox, node, PROXY_HOLD=gate, PROXY_HOLD_TEXT="lock/wait")
    holder = hold(sandbox, node, "y")
    waiter = enqueue(sandbox, node, "y", "-u", proxy, "--wait", "3")
    assert finish(holder) == (0, "")
    assert finish(waiter) == (0, "ran\n")


def test_the_session_survives_a_crash_of_the_daemon(sandbox, node):
    holder = hold(sandbox, node, "y")
    node.kill()
    node.start()
    node.tally("lock", "-n", "y", "--", "true", status=1)
    assert finish(holder) == (0, "")
    node.tally("lock", "-n", "y", "--", "true")


def test_the_release_waits_for_a_stalled_node(sandbox, node):
    holder = start(sandbox, node, "y", "--", "sh", "-c", "echo started; read line")
    assert holder.stdout.readline() == "started\n"
    with node.paused():
        holder.stdin.close()
        assert "still waiting" in holder.stderr.readline()
    assert holder.wait(DEADLINE_S) == 1
    assert "cannot release" not in holder.stderr.read()
    node.tally("lock", "-n", "y", "--", "true")


def test_jobs_wait_for_a_rate_limit(sandbox, node):
    node.tally("limits", "rate=4")
    with Client(node.url(), key=node.create_key()) as client:
        wait_for(lambda: client.request("GET", "get?key=a").status == 429, "the limit to apply")
    jobs = [start(sandbox, node, "--timeout", "60", n, "--", "echo", "ran") for n in range(12)]
    assert [finish(job) for job in jobs] == [(0, "ran\n")] * len(jobs)


def test_a_holder_that_is_stopped_beyond_its_lease_loses_the_lock(sandbox, shared_node):
    holder = hold(sandbox, shared_node, "--lease", "2", "z")
    holder.send_signal(signal.SIGSTOP)
    shared_node.tally("lock", "z", "--", "true")
    holder.send_signal(signal.SIGCONT)
    assert holder.wait(DEADLINE_S) == 4
    errors = holder.stderr.read()
    assert "z: the lock was lost" in errors or "z: the lock is lost" in errors


def test_a_waiter_that_is_stopped_beyond_its_lease_continues_to_wait(sandbox, shared_node):
    holder = hold(sandbox, shared_node, "w")
    waiter = enqueue(sandbox, shared_node, "w", "--lease", "2")
    waiter.send_signal(signal.SIGSTOP)
    wait_for(lambda: not has_waiter(shared_node, "w"), "the lease to end")
    waiter.send_signal(signal.SIGCONT)
    wait_for(lambda: has_waiter(shared_node, "w"), "the waiter to return")

    # This time, its grant expires before it can start the command.
    waiter.send_signal(signal.SIGSTOP)
    assert finish(holder) == (0, "")
    shared_node.tally("lock", "w", "--", "true")
    waiter.send_signal(signal.SIGCONT)
    assert finish(waiter) == (0, "ran\n")


def test_the_lock_covers_background_processes(shared_node):
    script = "(sleep 0.2; tally lock -n group -- true || echo held) &"
    assert shared_node.tally("lock", "group", "--", "sh", "-c", script).out == "held\n"


def has_ended(pid):
    try:
        return "State:\tZ" in Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return True


# Each step prints its process ID, and then the lock's state while it cleans up. Its child does
# the first after an exec, since until then it would discard a signal that the step traps.
STEP = """trap 'trap "" TERM HUP INT; tally lock -n $1 true 2>/dev/null; echo $?; exit' TERM HUP INT
          sh -c "echo $$; exec sleep 600" & wait"""
STEPS = """step='sh step '$TALLY_LOCK
           $step & timeout 600 $step & setsid -f $step; tally lock $TALLY_LOCK.inner -- $step &
           setsid -f sh -c 'trap "" TERM HUP INT; echo $$; exec sleep 600'
           """
# The rest of the script, the signal for tally, and its exit status.
ENDINGS = {
    "SIGTERM": ("wait", signal.SIGTERM, 143),
    "SIGHUP": ("wait", signal.SIGHUP, 129),
    "trapped": ("wait", signal.SIGTERM, 143),  # a step had to be killed
    "failure": ("read line; exit 7", None, 7),
    "SIGKILL": ("wait", signal.SIGKILL, -9),
}


@pytest.mark.parametrize("name", ENDINGS)
def test_all_descendants_of_an_unsuccessful_job_end(sandbox, shared_node, name):
    rest, number, status = ENDINGS[name]
    sandbox.write("step", STEP)
    script = f"cd {sandbox.dir}; " + "trap 'exit 0' TERM; " * (name == "trapped") + STEPS + rest
    holder = start(sandbox, shared_node, "--lease", 3, name, "--", "sh", "-c", script)
    pids = [int(holder.stdout.readline()) for _ in range(5)]
    if number:
        holder.send_signal(number)
    holder.stdin.close()
    assert holder.wait(DEADLINE_S) == status
    if name == "SIGKILL":
        wait_for(lambda: all(map(has_ended, pids)), "the steps to end")
    else:
        assert all(map(has_ended, pids))
        assert set(holder.stdout.read().split()) == {"1"}


def test_a_job_that_fails_at_its_end_leaves_no_daemon(shared_node):
    result = shared_node.tally("lock", "--lease", 300, "late", "--", "sh", "-c", """
        setsid -f sh -c 'echo $$; exec sleep 600 >&- 2>&-' | head -1
        env -u TALLY_URL -u TALLY_KEY tally lock release late --yes >&2""", status=4)
    assert has_ended(int(result.out))


def test_a_failure_spares_the_reader_of_the_output(shared_node):
    """bash makes it a child of tally, but it is no part of the job."""
    result = run("bash", "-c", "exec tally lock reader false > >(cat; echo read)", status=1,
                 env=shared_node.remote_env())
    assert result.out == "read\n"


def test_processes_that_ignore_sigterm_end_before_the_lease_does(sandbox, node):
    script = """trap '' TERM; setsid sh -c 'echo $$; exec sleep 60' & echo $$; exec sleep 60"""
    holder = start(sandbox, node, "-s", node.socket, "--lease", "4", "stubborn", "--",
                   "sh", "-c", script)
    pids = [int(holder.stdout.readline()) for _ in range(2)]
    # The holder cannot reconnect, while the next one can.
    moved = f"{node.socket}2"
    os.rename(node.socket, moved)
    for connection in json.loads(run("tally", "-s", moved, "--json", "debug",
                                     "connections").out)["connections"]:
        run("tally", "-s", moved, "disconnect", connection["id"], status=None)
    survivors = run("tally", "-s", moved, "lock", "stubborn", "--", "sh", "-c",
                    'for p; do grep -s "^State:.[^Z]" /proc/$p/status; done; :', "-", *pids)
    assert survivors.out == ""
    assert holder.wait(DEADLINE_S) == 4


def test_the_command_and_then_its_caller_can_use_the_terminal(sandbox, shared_node):
    master, terminal = pty.openpty()
    for fd in master, terminal:
        sandbox.callback(os.close, fd)
    script = "tally lock tty -- sh -c 'read a && exit $a'; a=$?; read b; exit $((a + b))"
    shell = sandbox.spawn("setsid", "--ctty", "sh", "-c", script, stdin=terminal, stdout=terminal,
                          stderr=terminal, env=shared_node.remote_env())
    os.write(master, b"3\n4\n")
    assert shell.wait(DEADLINE_S) == 7


def test_ctrl_c_cancels_a_job_that_has_the_terminal(sandbox, shared_node):
    master, terminal = pty.openpty()
    for fd in master, terminal:
        sandbox.callback(os.close, fd)
    script = """trap 'exit 0' INT; read a
                timeout 600 env --default-signal sh -c 'echo $$; exec sleep 600' & wait"""
    holder = sandbox.spawn("setsid", "--ctty", "env", "--default-signal", "tally", "lock", "ctrl-c",
                           "--", "sh", "-c", script, stdin=terminal, stdout=subprocess.PIPE,
                           env=shared_node.remote_env())
    os.write(master, b"\n")
    pid = int(holder.stdout.readline())
    os.write(master, b"\x03")
    assert holder.wait(DEADLINE_S) == 0 and has_ended(pid)


@pytest.mark.parametrize("has_terminal", [False, True])
@pytest.mark.parametrize("is_lost", [False, True])
def test_a_suspended_job_continues_only_with_its_lock(sandbox, shared_node, has_terminal, is_lost):
    master, terminal = pty.openpty()
    os.mkfifo(fifo := sandbox.dir / "go")
    go = os.open(fifo, os.O_RDWR)
    for fd in master, terminal, go:
        sandbox.callback(os.close, fd)
    step = f'trap "" TERM; exec <{fifo}; echo $$; read a; echo ran'
    job = "read a; " * has_terminal + f"timeout 600 sh -c '{step}'; :"
    script = f'tally lock --lease {2 if is_lost else 300} ctrl-z -- sh -c "$0"; read a; fg >&2'
    shell = sandbox.spawn("setsid", "--ctty", "env", "--default-signal", "sh", "-mc", script, job,
                          stdin=terminal, stdout=subprocess.PIPE, bufsize=0,
                          env=shared_node.remote_env())
    os.write(master, b"\n" * has_terminal)
    stat = Path(f"/proc/{int(shell.stdout.readline())}/stat")
    os.write(master, b"\x1a")
    wait_for(lambda: stat.read_text().split()[2] == "T", "the step to stop")
    os.write(go, b"\n")
    if is_lost:
        shared_node.tally("lock", "ctrl-z", "--", "true")
    os.write(master, b"\n")
    assert finish(shell) == ((4, b"") if is_lost else (0, b"ran\n"))


def acquire(node, key, **arguments):
    lease = {} if "session" in arguments else {"ttl": 300}
    return node.api.post("lock/acquire", {"key": key, **lease, **arguments})


def fenced_write(node, grant, status):
    run("tally", *node.remote_options(), "set", "fenced", "x", status=status,
        env={"TALLY_FENCE": "{session}:{ino}:{fence}".format(**grant)})


def test_release_fences_the_holder_that_it_has_shown(shared_node):
    node = shared_node
    grant = acquire(node, "stuck", name="cron", shared=True)
    other = acquire(node, "another", session=grant["session"])
    preview = node.tally("lock", "release", "stuck", status=2).out
    assert "held by cron" in preview and "  another\n" in preview
    command = preview.split("to release it as an administrator: tally ")[1].split()
    later = acquire(node, "stuck", shared=True)
    assert "several holders" in node.tally("lock", "release", "stuck", "--yes", status=2).err
    fenced_write(node, grant, 0)
    node.tally(*command)
    for lock, status in (grant, 1), (other, 1), (later, 0):
        fenced_write(node, lock, status)
    assert "revoked" in node.tally("lock", "list", "another").out
    node.tally("lock", "-n", "another", "true", status=1)  # the holder may still be running
    node.api.post("lock/release", {"session": grant["session"]})
    node.tally("lock", "-n", "another", "true")
    node.tally(*command, status=1)
    node.api.post("lock/release", {"session": later["session"]})


def test_a_lost_lock_ends_the_command_and_passes_on(sandbox, shared_node):
    holder = hold(sandbox, shared_node, "released")
    waiter = enqueue(sandbox, shared_node, "released")
    shared_node.tally("lock", "release", "released", "--yes")
    assert holder.wait(DEADLINE_S) == 4
    finish(holder)
    assert finish(waiter) == (0, "ran\n")


@pytest.mark.parametrize("command", ["delete -r own", "apply tree own", "revert own/lock"])
def test_a_job_may_remove_its_own_file_but_not_that_of_another(sandbox, node, command):
    sandbox.write("tree/file", "x")
    lock, job = ("lock", "own/lock", "--"), ("tally", *command.split())
    node.tally("set", "own/file", "y")
    refusal = node.tally(*lock, "tally", "lock", "other", "--", *job, "--yes",
                         cwd=sandbox.dir, status=1)
    assert "own/lock is locked" in refusal.err
    for option in "--dry-run", "--yes":
        node.tally(*lock, *job, option, cwd=sandbox.dir)
    node.tally("get", "own/lock", status=1)


CHANGES = {
    "deleted": "delete D/k",
    "deleted_with_a_link": "link D/k D/l; delete D/k",
    "moved_and_back": "mv D/k D/l; mv D/l D/k",
    "moved_parent": "mv D D.old",
    "parent_is_a_file": "mv D D.old; set D x",
    "replaced": "set D/l x; mv D/l D/k",
    "replaced_by_a_directory": "delete D/k; set D/k/l x",
    "written": "set D/k x; chmod 600 D/k",
    "other_link_deleted": "link D/k D/l; delete D/l",
}


@pytest.mark.parametrize("case", CHANGES)
def test_a_lock_stays_with_its_name(shared_node, case):
    node, name = shared_node, f"{case}/k"
    grant = acquire(node, name)
    for command in CHANGES[case].replace("D", case).split(";"):
        node.tally(*command.split())
    fenced_write(node, grant, 0)
    assert acquire(node, name, session=grant["session"]) == grant
    assert "is held" in node.tally("lock", "-n", name, "true", status=1).err
    assert name in node.tally("lock", "list", name).out
    before = node.tally("dump", case).out
    waiter = node.api.expect(202, "POST", "lock/acquire", {"key": name, "wait": True}).json
    assert node.tally("dump", case).out == before, "a waiter creates nothing"
    assert "no other locks" in node.tally("lock", "release", name, "--yes").out
    node.api.post("lock/release", {"session": grant["session"], "key": name})
    assert [(x["session"], x["granted"]) for x in node.api.get(f"lock?key={name}")["locks"]] == [
        (waiter["session"], True)]
    node.api.post("lock/release", {"session": waiter["session"]})


def test_a_restore_is_fenced(sandbox, node):
    node.tally("set", "a", "old")
    backup = node.tally("backup", "create").out.strip()
    node.tally("backup", "download", backup, sandbox.dir / "b.tar")
    for source in backup, sandbox.dir / "b.tar":  # from the history, and staged
        for scope in [], ["/keys/a"]:
            restore = "restore", source, *scope, "--yes"
            node.tally("set", "a", "new")
            lost = node.tally("lock", "job", "printenv", "TALLY_FENCE").out.strip()
            assert "fenced" in node.tally(*restore, env={"TALLY_FENCE": lost}, status=1).err
            assert node.api.get("get?key=a")["data"] == "new"
            node.tally("lock", "job", "--", "tally", *restore, on_socket=True)
            assert node.api.get("get?key=a")["data"] == "old"


@pytest.mark.parametrize("command", ["clear default", "clear shop", "tenant delete shop"])
def test_the_removal_of_a_tenants_data_is_fenced(node, command):
    words = *command.split(), "--yes"
    tenant = words[-2]
    node.tally("tenant", "create", "shop")
    node.tally("-t", tenant, "set", "a", "next")
    lost = node.tally("lock", "job", "printenv", "TALLY_FENCE").out.strip()
    assert "fenced" in node.tally(*words, env={"TALLY_FENCE": lost}, status=1).err
    assert node.tally("-t", tenant, "get", "a").out.strip() == "next"
    node.tally("lock", "job", "--", "tally", *words, on_socket=True)
    node.tally("-t", tenant, "get", "a", status=1)
