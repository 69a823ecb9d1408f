# SPDX-License-Identifier: Apache-2.0
"""A large revert runs in batches, beside other writers and through interruptions.

Most tests make the batches small, so that a few hundred keys are large. That their result equals
the atomic one for any tree is the subject of unit/src/fsm/test_fsm_undo_search.c."""
import json
import os
import random
import re
import shlex
import signal
import socket
import struct
import subprocess
import time
from pathlib import Path

import pytest
from tallytest import Client, Cluster, Node, run, seed, wait_for
from tallytest.process import environment

SMALL = {"TEST_BATCH_ENTRIES": "4"}
PAIRS = 300
USER = 54321


def start_small(sandbox, config=None):
    node = Node(sandbox, env=SMALL, config=config).start()
    node.key_file()  # this takes revisions
    return node


@pytest.fixture
def small(sandbox):
    return start_small(sandbox)


def write(client, values):
    """Set keys in one revision, or delete those whose value is None. Return the revision."""
    steps = [{"op": "delete", "key": key} if value is None else {"op": "set", "key": key, "value": value}
             for key, value in values.items()]
    return client.expect(200, "POST", "txn", {"then": steps}).revision


def fill(client, value, count=40, top="d"):
    """Write one key in each revision, and return the last of these."""
    return [write(client, {f"{top}/{n:03}": value}) for n in range(count)][-1]


def contents(node, *options):
    records = map(json.loads, node.tally("dump", *options).out.splitlines())
    return {r["key"]: r["value"] for r in records if "value" in r}


def revision(node):
    return node.api.expect(200, "GET", "history/status").json["revision"]


def run_undo(node, text, **options):
    command = re.search(r"to undo this: tally (revert .*? --yes)|`tally (revert .*? --yes)` undoes", text)
    return node.tally(*shlex.split(command[1] or command[2]), **options)


def test_the_preview_says_whether_it_is_atomic(small):
    before = fill(small.api, "old")
    few = fill(small.api, "new", 4)
    assert "would revert: 0 added, 4 changed" in small.tally("revert", "--since", before, "--dry-run").out
    fill(small.api, "new")
    preview = small.tally("revert", "--since", few, "--dry-run").out
    assert "would revert in 10 batches, not atomically: 0 added, 40 changed" in preview
    assert "first_revision" not in small.tally("--json", "revert", "--since", revision(small) - 4, "--yes").json


def test_many_changes_of_few_entries_stay_atomic(small):
    before = fill(small.api, "old", 3)
    for n in range(20):
        last = fill(small.api, str(n), 3)
    assert small.tally("--json", "revert", "--since", before, "--yes").json["revision"] == last + 1
    assert set(contents(small).values()) == {"old"}


def test_the_batches_are_one_edit(small):
    fill(small.api, "old")
    small.tally("delete", "-r", "--yes", "d")
    before = fill(small.api, "new")
    result = small.tally("--json", "revert", "--since", before - 40, "--yes", "--id", "once").json
    assert (result["first_revision"], result["removed"]) == (before + 1, 40)
    rows = {row.split()[0] for row in small.tally("history", "--since", before).out.splitlines()}
    assert rows == {f"{before + 1}-{result['revision']}"}
    again = small.tally("--json", "revert", "--since", before - 40, "--yes", "--id", "once").json
    assert (again["undo"], revision(small)) == (result["undo"], result["revision"])
    small.tally("revert", "d", "--yes")
    assert list(contents(small).values()) == ["new"] * 40


@pytest.mark.parametrize("obstacle", ["conflict", "lock", "quota", "store"])
def test_an_obstacle_to_the_last_batch_stops_the_first(sandbox, obstacle):
    node = start_small(sandbox, {"max_store_bytes": "1M"} if obstacle == "store" else None)
    before = fill(node.api, "x" * 20000)
    write(node.api, {"d/new": "1"})
    last = fill(node.api, None)
    if obstacle == "conflict":
        write(node.api, {"d/000": "later"})
    elif obstacle == "lock":
        hold_lock(sandbox, node, "d/new")
    elif obstacle == "quota":
        node.tally("limits", "entries=39", on_socket=True)
    else:
        fill(node.api, "y" * 20000, 15, "other")
    start = revision(node)
    refusal = node.tally("revert", "d", "--since", before, "--until", last, "--yes", status=None)
    assert refusal.status and "nothing was reverted" in refusal.err and revision(node) == start, refusal


def hold_lock(sandbox, node, key):
    ready, fifo = sandbox.dir / "locked", sandbox.dir / "fifo"
    os.mkfifo(fifo)
    sandbox.spawn("tally", "-s", node.socket, "lock", key, "--", "sh", "-c", f"touch {ready}; exec cat {fifo}",
                  log="job")
    wait_for(ready.exists, "the lock")


def refuses(node, reason, *command):
    """One step would fit, but all other clients would have to wait for it."""
    start = revision(node)
    for mode in "--dry-run", "--yes":
        refusal = node.tally(*command, mode, status=None)
        assert refusal.status and reason in refusal.err and revision(node) == start, refusal
    return refusal.err


def test_the_quota_must_hold_between_the_batches(small):
    """Going back passes through a state with both directories, which no longer fits."""
    before = fill(small.api, "old", top="a")
    fill(small.api, "new", top="b")
    fill(small.api, None, top="a")
    small.tally("limits", "entries=50", on_socket=True)
    advice = refuses(small, "`tally limits`", "revert", "--since", before)
    small.tally("limits", "entries=" + re.search(r"would use (\d+) of 50", advice)[1], on_socket=True)
    small.tally("revert", "--since", before, "--yes")
    assert list(contents(small).values()) == ["old"] * 40


def test_the_batches_do_not_push_their_targets_out_of_the_history(small):
    before = fill(small.api, "a" * 20000)
    fill(small.api, "b" * 20000)
    small.tally("history", "limits", "--bytes", "1200K", "--yes", on_socket=True)
    advice = refuses(small, "tally history limits", "revert", "--since", before)
    small.tally(*re.search(r"`tally (history limits .*?)`", advice)[1].split(), "--yes", on_socket=True)
    small.tally("revert", "--since", before, "--yes")
    assert list(contents(small).values()) == ["a" * 20000] * 40


def test_the_undo_in_all_tenants_covers_only_the_batches(sandbox, small):
    small.tally("tenant", "create", "other", on_socket=True)
    clients = small.api, small.client(tenant="other")
    before = max(fill(client, "old", PAIRS) for client in clients)
    for client in clients:
        fill(client, "new", PAIRS)
    revert = start_tally(sandbox, {"TALLY_SOCKET": small.socket}, "revert", "--all-tenants", "--since", before, "--yes")
    written = write_during(revert, small, revision(small), lambda n: write(clients[1], {f"beside/{n}": "kept"}))
    run_undo(small, revert.stdout.read(), on_socket=True)
    values = list(contents(small, "-t", "other").values())
    assert (values.count("new"), values.count("kept")) == (PAIRS, written)


@pytest.mark.parametrize("verb, end", [("purge", "a"), ("exclude", "a"), ("purge", "a d z")])
@pytest.mark.parametrize("in_batches", [False, True])
def test_a_range_does_not_grow_when_its_edit_loses_an_end(sandbox, small, verb, end, in_batches):
    first = fill(small.api, "new", 8, "a") - 7
    if in_batches:
        fill(small.api, "new", PAIRS)
        last = fill(small.api, "new", 8, "z")
        revert = start_tally(sandbox, {}, *small.remote_options(), "revert", "--since", first - 1, "--yes")
        written = write_during(revert, small, last, lambda n: write(small.api, {f"beside/{n}": "kept"}))
        edit = re.search(r"to undo this: tally revert (\S+)", revert.stdout.read())[1]
    else:
        write(small.remote_client(), {"beside/0": "kept"})
        written, edit = 1, f"{first}-{fill(small.api, 'new', 8, 'z')}"
    for path in end.replace(" d", " d" * in_batches).split():
        small.tally("history", verb, path, "--yes", on_socket=True)
    refusal = small.tally("revert", edit, "--yes", status=(0, 1)).err
    assert len(contents(small, "beside/")) == written and "--exact" in refusal


@pytest.mark.parametrize("begin, scope", [
    (["mv", "stage/conf", "app/conf"], "app"), (["append", "app/linked", "more"], "app"),
    (["txn", '{"then":[{"op":"set","key":"a/y","value":""},{"op":"set","key":"app/y","value":""}]}'], "app"),
    (["set", "/blobs/a", "new"], "/blobs/")])
def test_each_listed_range_selects_only_its_edit(small, begin, scope):
    """In a wider scope, the author's other work ends the edit, and so gives another range."""
    write(small.api, {"stage/conf": "new", "app/linked": "old"})
    small.tally("link", "app/linked", "a/linked", on_socket=True)
    small.tally(*begin)
    for value in "one", "two":
        small.tally("set", "status", value)
    write(small.api, {"theirs": "kept"})
    small.tally("set", f"{scope.rstrip('/')}/last", "new")
    listed = small.tally("history", scope).out.splitlines()[-1].split()[0]
    small.tally("revert", listed, "--yes")
    assert contents(small).items() >= {"status": "two", "theirs": "kept"}.items()


@pytest.mark.root
def test_a_user_fills_the_read_only_directory_that_an_earlier_batch_has_made(small):
    small.admit_all_users()
    user = small.client(uid=USER)
    user.expect(200, "POST", "fs/mkdir?path=d")
    fill(user, "old")
    before = user.expect(200, "POST", "fs/setattr?path=d&perm=555").revision
    user.expect(200, "POST", "fs/setattr?path=d&perm=755")
    fill(user, None)
    user.expect(200, "POST", "fs/rmdir?path=d")
    assert user.expect(200, "POST", f"revert?path=d&since={before}&yes=true").json["added"] == 41
    assert len(contents(small)) == 40


@pytest.mark.parametrize("start, steps", [(("secret", 700), (710, None, 755)),
                                          (("public", 755), ("other", 700, "secret"))])
def test_no_batch_exposes_the_entries_of_a_private_directory(small, start, steps):
    """Each step sets the mode or all values. The secrets exist only while the directory is closed."""
    def run(step):
        if isinstance(step, int):
            return small.api.expect(200, "POST", f"fs/setattr?path=d&perm={step}").revision
        return fill(small.api, step)

    small.api.expect(200, "POST", "fs/mkdir?path=d")
    before = max(map(run, start))
    for step in steps:
        run(step)
    result = small.tally("--json", "revert", "--since", before, "--yes").json
    for at in range(result["first_revision"], result["revision"] + 1):
        mode = small.tally("--json", "stat", "--at", at, "d").json["mode"]
        assert mode.endswith("700") or "secret" not in contents(small, "--at", at).values(), at


@pytest.mark.parametrize("was, mistake", [(755, 777), (755, 700)])
def test_the_modes_of_many_directories_return_in_batches(small, was, mistake):
    before = max(small.api.expect(200, "POST", f"fs/mkdir?path=d{n}&perm={was}").revision for n in range(40))
    for n in range(40):
        small.api.expect(200, "POST", f"fs/setattr?path=d{n}&perm={mistake}")
    assert "would revert in 10 batches" in small.tally("revert", "--since", before, "--dry-run").out


@pytest.mark.root
@pytest.mark.parametrize("count", [1, 40])
def test_an_automatic_directory_that_was_empty_remains(small, count):
    small.admit_all_users()
    user = small.client(uid=USER)
    write(user, {"d/first": "x"})
    before = user.expect(200, "POST", "fs/unlink?path=d/first").revision
    write(user, {"d/first": "x"})
    fill(user, "mistake", count)
    user.expect(200, "POST", "fs/unlink?path=d/first")
    user.expect(200, "POST", f"revert?since={before}&yes=true")
    assert not contents(small) and user.expect(200, "GET", "fs/stat?path=d")


# --- Interruptions


def start_tally(sandbox, env, *arguments):
    process = subprocess.Popen(["tally", *map(str, arguments)], env=environment(env), text=True,
                               stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    sandbox.enter_context(process)
    sandbox.callback(process.kill)
    return process


def await_batch(revert, node, start):
    """Return as soon as there is a revision after start, or the revert has ended."""
    while revision(node) == start and revert.poll() is None:
        pass


def write_during(revert, node, start, step):
    await_batch(revert, node, start)
    count = 0
    while revert.poll() is None:
        step(count)
        count += 1
    assert revert.returncode == 0, revert.stdout.read()
    return count


def test_a_revert_reports_its_progress_and_stops_with_its_client(sandbox, small):
    fill(small.api, "old", 2 * PAIRS)
    last = fill(small.api, None, 2 * PAIRS)
    with small.client() as client:
        client.send("POST", "revert?space=keys&path=d&yes=true")
        deadline = time.monotonic() + 60
        while revision(small) < last + 2:  # a pause between the requests could miss the end
            assert time.monotonic() < deadline, "the revert has not begun"
        progress = small.api.expect(200, "GET", "revert").json
        assert progress["done"] and progress["total"] == 2 * PAIRS
    wait_for(lambda: not small.api.expect(200, "GET", "revert").json["step"], "the end of the revert")
    assert 0 < len(contents(small)) < 2 * PAIRS
    assert "continuing the revert" in small.tally("revert", "d", "--dry-run", on_socket=True).out
    assert "continuing the revert" in small.tally("revert", "d", "--yes", on_socket=True).out
    assert len(contents(small)) == 2 * PAIRS


@pytest.mark.parametrize("verb", ["revoke", "disable"] * 3)
def test_a_revert_that_loses_its_key_says_that_it_has_begun(sandbox, small, verb):
    """The revocation ends either the request or its next batch, whichever it meets first."""
    key = small.create_key()
    env = {**small.remote_env(), "TALLY_KEY": sandbox.write("doomed", key)}
    run("tally", "set", "used", "1", env=env)  # a key's first use takes a revision, as a batch does
    before = fill(small.api, "old", 2 * PAIRS)
    last = fill(small.api, None, 2 * PAIRS)
    revert = start_tally(sandbox, env, "revert", "d", "--since", before, "--yes")
    await_batch(revert, small, last)
    small.tally("key", verb, key, on_socket=True)
    output = revert.communicate()[0]
    assert len(contents(small)) == 2 * PAIRS or re.search("stopped after|partly done", output), output


def interrupt_revert(sandbox, node, *command):
    start = revision(node)
    revert = start_tally(sandbox, {"TALLY_SOCKET": node.socket}, *command)
    await_batch(revert, node, start)
    revert.terminate()
    assert "the same command finishes it" in revert.communicate()[0]
    wait_for(lambda: not node.api.expect(200, "GET", "revert").json["step"], "the end of the revert")


@pytest.mark.parametrize("policy", [[], ["--force"]])
def test_a_resumed_revert_spares_what_has_happened_since(sandbox, small, policy):
    before = fill(small.api, "old", 2 * PAIRS)
    fill(small.api, None, 2 * PAIRS)
    command = "revert", "d", "--since", before, *policy, "--yes"
    interrupt_revert(sandbox, small, *command)
    write(small.api, {f"d/{2 * PAIRS - 1}": None, "d/theirs": "new"})  # the first was back already
    small.tally("revert", "d", write(small.api, {"d/slip": "1"}), "--exact", "--yes", on_socket=True)
    assert "not restored" not in small.tally(*command, on_socket=True).out
    assert sorted(contents(small)) == [*(f"d/{n:03}" for n in range(2 * PAIRS - 1)), "d/theirs"]


@pytest.mark.parametrize("is_interrupted", [False, True])
@pytest.mark.parametrize("policy", [[], ["--force"], ["--skip-conflicts"]])
def test_a_revert_fails_if_it_leaves_an_entry_unasked(sandbox, small, policy, is_interrupted):
    before = fill(small.api, "old", 2 * PAIRS)
    last = fill(small.api, "bad", 2 * PAIRS)
    command = "revert", "d", "--since", before, *policy, "--yes"
    if is_interrupted:
        interrupt_revert(sandbox, small, *command)
        write(small.api, {"d/000": "bad, and more"})
    revert = start_tally(sandbox, {"TALLY_SOCKET": small.socket}, *command)
    if not is_interrupted:
        await_batch(revert, small, last)
        write(small.api, {"d/000": "bad, and more"})  # the last batch has it
    output = revert.communicate()[0]
    assert "not restored: 1 entr" in output and revert.returncode == (policy != ["--skip-conflicts"]), output
    assert list(contents(small).values()) == ["bad, and more"] + ["old"] * (2 * PAIRS - 1)
    run_undo(small, output.replace(" --yes", " --skip-conflicts --yes"))
    assert "old" not in contents(small).values()


@pytest.mark.parametrize("scope", ["d", "--all-tenants"])
def test_a_time_that_has_moved_past_an_unfinished_revert_is_ambiguous(sandbox, small, scope):
    started = time.monotonic()
    fill(small.api, "mistake", 2 * PAIRS)
    since = f"{int(time.monotonic() - started) + 3}s-ago"
    command = "revert", scope, "--since", since, "--yes"
    interrupt_revert(sandbox, small, *command)
    wait_for(lambda: not small.tally("history", "--since", since).out, "the time to pass the batches")
    if scope == "d":
        assert "continuing the revert" in small.tally(*command[:-1], "--dry-run", on_socket=True).out
    start = write(small.api, {"d/new": "another mistake"})
    refusal = small.tally(*command, status=1, on_socket=True).err
    assert revision(small) == start
    small.tally("revert", scope, *re.search(r"finish it with `(.*?)`", refusal)[1].split(), "--yes", on_socket=True)
    assert contents(small) == {"d/new": "another mistake"}


@pytest.mark.parametrize("is_interrupted", [False, True])
@pytest.mark.parametrize("how", ["mkdir", "rename"])
def test_no_entry_returns_into_a_more_open_directory_of_the_same_name(sandbox, small, how, is_interrupted):
    def replace_directory():
        small.api.expect(200, "POST", f"fs/mkdir?path=d/{'private' if how == 'mkdir' else 'other'}&perm=755")
        if how == "rename":
            small.api.expect(200, "POST", "fs/rename?from=d/other&to=d/private")

    fill(small.api, "old", 2 * PAIRS)
    small.api.expect(200, "POST", "fs/mkdir?path=d/private&perm=700")
    before = fill(small.api, "secret", top="d/private/sub")
    fill(small.api, None, top="d/private/sub")
    small.api.expect(200, "POST", "fs/rmdir?path=d/private")
    last = fill(small.api, None, 2 * PAIRS)
    command = "revert", "d", "--since", before, "--until", last, "--yes"
    if is_interrupted:
        interrupt_revert(sandbox, small, *command)
        replace_directory()
        assert "chmod" in small.tally(*command, status=1, on_socket=True).err
    else:
        replace_directory()
        small.tally(*command, "--skip-conflicts", on_socket=True)
    assert "secret" not in contents(small).values()
    small.api.expect(200, "POST", "fs/setattr?path=d/private&perm=700")
    small.tally(*command, *([] if is_interrupted else ["--skip-conflicts"]), on_socket=True)
    assert list(contents(small, "d/private/").values()) == ["secret"] * 40


def test_a_batch_notices_a_more_open_directory(sandbox, small):
    small.api.expect(200, "POST", "fs/mkdir?path=d")
    small.api.expect(200, "POST", "fs/mkdir?path=d/private&perm=700")
    before = fill(small.api, "secret", top="d/private")
    fill(small.api, None, top="d/private")
    small.api.expect(200, "POST", "fs/rmdir?path=d/private")
    last = fill(small.api, "mistake", 2 * PAIRS)
    revert = start_tally(sandbox, {}, *small.remote_options(), "revert", "d", "--since", before, "--yes")
    await_batch(revert, small, last)
    small.api.expect(200, "POST", "fs/mkdir?path=d/private&perm=755")
    output = revert.communicate()[0]
    assert "the same command continues" in output and revert.returncode == 1
    assert "secret" not in contents(small).values()
    run(*shlex.split(re.search(r"`(tally revert .*)` undoes them", output)[1]))
    assert list(contents(small).values()) == ["mistake"] * 2 * PAIRS


def test_a_resumed_revert_fails_if_it_can_do_nothing(sandbox, small):
    small.api.expect(200, "POST", "fs/mkdir?path=d")
    before = fill(small.api, "old", 2 * PAIRS)
    command = "revert", "d", "--since", before, "--yes"
    fill(small.api, None, 2 * PAIRS)
    small.api.expect(200, "POST", "fs/rmdir?path=d")
    interrupt_revert(sandbox, small, *command)
    small.tally("delete", "-r", "--yes", "d")
    assert "begins a new one" in small.tally(*command, status=1, on_socket=True).err
    small.tally(*command, on_socket=True)
    assert len(contents(small)) == 2 * PAIRS


def test_saves_through_one_temporary_name_are_divided_and_resumed(sandbox, small):
    before = fill(small.api, "old", 2 * PAIRS)
    for n in range(2 * PAIRS):
        write(small.api, {"d/.tmp": "new"})
        small.api.expect(200, "POST", f"fs/rename?from=d/.tmp&to=d/{n:03}")
    command = "revert", "d", "--since", before, "--yes"
    interrupt_revert(sandbox, small, *command)
    assert "continuing the revert" in small.tally(*command, on_socket=True).out
    assert list(contents(small).values()) == ["old"] * 2 * PAIRS


class Campaign:
    """Pairs of keys are written together, several times, and then reverted while another client
    writes some of them, and the client or the nodes fail."""

    def __init__(self, sandbox, nodes, rng, top):
        self.sandbox, self.nodes, self.rng, self.top = sandbox, nodes, rng, top
        self.foreign = {}

    def pair(self, n, value):
        return {f"{self.top}/{side}/{n:03}": value for side in "ab"}

    def state(self):
        state = contents(self.nodes[1], f"{self.top}/")
        for n in range(PAIRS):
            assert len({state.get(key) for key in self.pair(n, None)}) == 1, f"half of pair {n}"
        return state

    def make_mistake(self, value_choices, rounds):
        for _ in range(rounds):
            for n in self.rng.sample(range(PAIRS), PAIRS):
                value = self.rng.choice(value_choices)
                last = write(self.nodes[1].api, self.pair(n, value and f"{value} {self.rng.random()}"))
        return last

    def meddle(self):
        values = self.pair(self.rng.randrange(PAIRS), "foreign")
        write(self.nodes[1].api, values)
        self.foreign.update(values)

    def interrupt(self, revert):
        """Kill the client, the leader or all nodes. A client that survives retries by itself."""
        victims = self.rng.choice(([], [self.nodes.leader()], list(self.nodes)))
        if len(victims) != 1:
            revert.kill()
        for node in victims:
            node.kill()
        self.nodes.start()
        revert.wait()

    def run(self, form):
        before = self.make_mistake(["old"], 1)
        goal = self.state()
        last = self.make_mistake(["new", None], 2)
        selection = {"since": ["--since", before], "until": ["--since", before, "--until", last],
                     "force": ["--since", before, "--until", last, "--force"],
                     "skip": ["--since", before, "--until", last, "--skip-conflicts"]}[form]
        if form in ("force", "skip"):
            conflict = self.pair(0, "later")
            write(self.nodes[1].api, conflict)
            goal.update(conflict if form == "skip" else {})
        mistake = self.state()
        env = {**self.nodes[1].remote_env(), "TALLY_URL": ",".join(node.url() for node in self.nodes)}
        interruptions, has_resumed = 0, False
        while True:
            if interruptions:
                has_resumed |= "continuing the revert" in self.nodes[1].tally(
                    "revert", self.top, *selection, "--dry-run").out
            start = revision(self.nodes[1])
            revert = start_tally(self.sandbox, env, "revert", self.top, *selection, "--yes")
            await_batch(revert, self.nodes[1], start)
            for _ in range(self.rng.randrange(1, 6)):
                self.meddle()
            if interruptions < 2:
                self.interrupt(revert)
                interruptions += 1
            output = revert.communicate()[0]
            self.wait_until_idle(env)
            if revert.returncode == 0 or self.state() == {**goal, **self.foreign}:
                break
            assert revert.returncode < 0, output
        assert self.state() == {**goal, **self.foreign}
        if revert.returncode == 0 or "not restored" in output:
            run_undo(self.nodes[1], output.replace(" --yes", " --skip-conflicts --yes"))
            assert self.state() == {**mistake, **self.foreign}
        return has_resumed or "continuing the revert" in output

    def wait_until_idle(self, env):
        key = Path(env["TALLY_KEY"]).read_text().strip()
        for node in self.nodes:
            with Client(node.url(), key=key) as client:
                wait_for(lambda: client.request("GET", "revert").json.get("step") == "", "the end of the revert")


def test_the_same_command_finishes_and_spares_other_writers(sandbox):
    rng = random.Random(seed(1))
    nodes = Cluster(sandbox, env=SMALL, config={"raft": {"election_timeout_ms": 300, "heartbeat_ms": 30}}).start()
    resumed = [Campaign(sandbox, nodes, rng, form).run(form) for form in ("since", "until", "force", "skip")]
    assert any(resumed), "no revert was interrupted"


def test_a_client_with_many_previews_holds_up_no_other(sandbox, node):
    def send(client, target):
        sandbox.enter_context(client).send("POST", target)
        return client

    node.tally("tenant", "create", "other", on_socket=True)
    node.tally("load", input="".join(f'{{"key":"d/{n}","value":"x"}}\n' for n in range(30000)))
    others = node.remote_client("other"), Client(node.url(), key=node.create_key("--role", "readwrite")), node.api
    mistakes = [write(client, {f"k{n}": "x"}) for n, client in enumerate(others)]
    kept = write(node.remote_client(), {"kept": "x"})
    greedy = [send(node.remote_client(), "revert?path=d&since=0") for _ in range(100)]
    greedy.append(send(node.remote_client(), f"revert?revisions={kept}&yes=true"))
    for client, mistake in zip(others, mistakes):
        client.expect(200, "POST", f"revert?revisions={mistake}&yes=true")
    assert "kept" in contents(node, "kept"), "the others have waited for all previews"
    greedy += (send(node.remote_client(), "revert?path=d&since=0") for _ in range(200))
    wait_for(lambda: node.metric('tally_tenant_refusals_total{resource="reverts"}'), "a refusal")
    others[0].expect(200, "POST", f"revert?revisions={mistakes[0]}")
    for client in greedy:  # reset the connections, as our clients do
        client.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
    wait_for(lambda: not node.metric('tally_tenant_held{tenant="default",resource="reverts"}', 0), "an empty queue")
    assert "kept" in contents(node, "kept"), "an abandoned revert has run"


# --- Deleting large values, with the usual batches


def load_large(node, count):
    node.tally("load", input="".join(
        json.dumps({"key": f"d/{n:03}", "value": f"{n:010}" * 50000}) + "\n" for n in range(count)))


def test_few_large_values_are_deleted_and_brought_back_in_batches(node):
    load_large(node, 80)
    deleted = node.tally("delete", "-r", "--yes", "d")
    assert "applied as revisions" in deleted.out and not deleted.err
    assert "reverted in batches" in run_undo(node, deleted.out).out
    assert contents(node) == {f"d/{n:03}": f"{n:010}" * 50000 for n in range(80)}


def start_deletion(sandbox, node):
    """Return the process after its first batch, which has the last names."""
    node.tally("load", input="".join(f'{{"key":"d/{n:05}","value":"x"}}\n' for n in range(30000)))
    options = node.remote_options()
    start = revision(node)
    deletion = start_tally(sandbox, {}, *options, "--timeout", 2, "delete", "-r", "--yes", "d")
    assert "D d/29999\n" in iter(deletion.stdout.readline, "")
    await_batch(deletion, node, start)
    return deletion


@pytest.mark.parametrize("same_key", [False, True])
def test_the_undo_of_a_deletion_covers_only_its_batches(sandbox, node, same_key):
    """Another client's deletions make one batch small, and leave nothing of the next."""
    other = node.remote_client() if same_key else node.api
    deletion = start_deletion(sandbox, node)
    deletion.send_signal(signal.SIGSTOP)
    for first in range(2000, 3900, 100):
        write(other, {f"d/{n:05}": None for n in range(first, first + 100)})
    write(other, {"d/theirs": "new"})
    deletion.send_signal(signal.SIGCONT)
    run_undo(node, deletion.communicate()[0])
    assert list(contents(node)) == [*(f"d/{n:05}" for n in range(30000) if not 2000 <= n < 3900), "d/theirs"]


def test_the_undo_of_an_interrupted_deletion_reaches_the_same_cluster(sandbox, node):
    deletion = start_deletion(sandbox, node)
    deletion.terminate()
    run(*shlex.split(re.search(r"undo it with: (.*)", deletion.communicate()[0])[1]))
    assert len(contents(node)) == 30000


def test_the_undo_of_a_deletion_covers_a_batch_whose_response_is_lost(sandbox, node):
    deletion = start_deletion(sandbox, node)
    with node.paused():
        command = re.search(r"tally revert .*", deletion.communicate()[0])[0]
    node.tally("set", "barrier", "x")
    run(*shlex.split(command), "--yes")
    assert len(contents(node, "d/")) == 30000


def test_a_deletion_prints_its_undo_although_the_estimate_was_too_high(node):
    node.tally("load", input="".join(f'{{"key":"d/{n}","value":"x"}}\n' for n in range(20000)))
    node.tally("history", "limits", "--bytes", "27M", "--yes", on_socket=True)
    deleted = node.tally("delete", "-r", "--yes", "d")
    assert "may lack the room" in deleted.err
    run_undo(node, deleted.out)
    assert len(contents(node)) == 20000


@pytest.mark.parametrize("count, limit", [(80, "30M"), (8, "3M")])
def test_a_deletion_warns_if_the_history_cannot_retain_it(node, count, limit):
    load_large(node, count)
    node.tally("history", "limits", "--bytes", limit, "--yes", on_socket=True)
    assert "cannot be undone" in node.tally("delete", "-r", "--dry-run", "d").err
    deleted = node.tally("delete", "-r", "--yes", "d")
    assert "cannot be undone" in deleted.out + deleted.err


@pytest.mark.parametrize("space", ["keys", "blobs"])
@pytest.mark.parametrize("count", [5, 10001])
@pytest.mark.parametrize("quota, usage", [("entries", "entries"), ("bytes", "bytes_on_disk")])
def test_a_deletion_warns_if_the_quota_would_refuse_its_undo(sandbox, node, space, count, quota, usage):
    tree = sandbox.dir / "tree"
    tree.mkdir()
    for n in range(count):
        (tree / str(n)).write_text("x")
    node.tally("import", tree, f"/{space}/d")
    used = node.tally("--json", "limits").json["usage"][usage]
    node.tally("limits", f"{quota}={used - 1}", on_socket=True)
    assert "over its quota" in node.tally("delete", "-r", "--dry-run", f"/{space}/d").err
    node.tally("limits", f"{quota}={used}", on_socket=True)
    deleted = node.tally("delete", "-r", "--yes", f"/{space}/d")
    assert "quota" not in deleted.err
    run_undo(node, deleted.out)


@pytest.mark.parametrize("space", ["keys", "blobs"])
def test_the_undo_of_a_deletion_finds_room_unless_the_preview_has_warned(sandbox, node, space):
    """The limit shrinks, until the history is full of older changes, and then too small."""
    tree = sandbox.dir / "tree"
    tree.mkdir()
    for n in range(10001):
        (tree / str(n)).write_text("x")
    node.tally("import", tree, f"/{space}/d")
    outcomes = set()
    for limit in range(60, 0, -4):
        node.tally("history", "limits", "--bytes", f"{limit}M", "--yes", on_socket=True)
        deleted = node.tally("delete", "-r", "--yes", f"/{space}/d")
        outcomes.add("cannot be undone" in deleted.err)
        if True in outcomes:
            break
        run_undo(node, deleted.out)
    assert outcomes == {False, True}


ENTRIES = {"own": {"uid": USER, "gid": USER},
           "own and closed": {"uid": USER, "gid": USER, "mode": "0000"},
           "own in another group": {"uid": USER, "gid": 1},
           "foreign": {"uid": 1, "gid": 1},
           "foreign and private": {"uid": 1, "gid": 1, "mode": "0600"},
           "foreign and linked": {"uid": 1, "gid": 1},
           "foreign directory": {"type": "dir", "uid": 1, "gid": 1},
           "set-user-ID": {"uid": 1, "gid": 1, "mode": "4755"}}


@pytest.mark.root
@pytest.mark.parametrize("client", ["user", "key", "key with an owner", "tenant's key"])
def test_the_preview_of_a_deletion_warns_exactly_if_its_undo_would_be_refused(node, client):
    def call(route, *records):
        return api.request("POST", route, "".join(json.dumps(record) + "\n" for record in records))

    node.admit_all_users()
    tenant = "other" if client == "tenant's key" else "default"
    if client == "user":
        api = node.client(uid=USER)
    else:
        if tenant != "default":
            node.tally("tenant", "create", tenant, on_socket=True)
        owner = ["--owner", f"{USER}:{USER}"] if client == "key with an owner" else []
        api = Client(node.url(), key=node.create_key("-t", tenant, "--role", "readwrite", *owner), tenant=tenant)
    refusals = 0
    for n, (name, entry) in enumerate(ENTRIES.items()):
        records = ({"type": "dir", "key": f"d{n}", "uid": USER, "gid": USER},
                   {"key": f"d{n}/e", **({} if "type" in entry else {"value": "x"}), **entry})
        node.tally("-t", tenant, "load", input="".join(json.dumps(r) + "\n" for r in records), on_socket=True)
        if "linked" in name:
            node.client(tenant=tenant).expect(200, "POST", f"fs/link?from=d{n}/e&to=d{n}/link")
        route, removal = f"apply?prefix=d{n}/&step=remove", {"type": "removal", "key": f"d{n}/e"}
        is_warned = "undo_warning" in call(route + "&dry_run=true", removal).json
        is_refused = call(f"revert?revisions={call(route, removal).json['revision']}&yes=true").status != 200
        assert is_warned == is_refused, name
        refusals += is_refused
    assert refusals


@pytest.mark.parametrize("count", [1, 10001])
def test_the_client_shows_that_warning(node, count):
    records = [{"key": "d/a", "value": "x", "uid": 1, "gid": 1, "mode": "4755"}]
    records += ({"key": f"d/b{n}", "value": "x"} for n in range(count))
    node.tally("load", input="".join(json.dumps(record) + "\n" for record in records), on_socket=True)
    preview = node.tally("delete", "-r", "--dry-run", "d", *node.remote_options())
    assert preview.err.count("cannot bring back") == 1 and "d/a" in preview.err
