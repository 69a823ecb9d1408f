# SPDX-License-Identifier: Apache-2.0
"""When a command ends, its work is stored, reported as failed, or stopped.

A row of this table is a writer, a namespace, a lock, and the moment at which the fault begins.
Each test is a column: a fault. Its rows run at once, with an ordinary API key. Each has its own
file and its own user, because a lock covers all writes of its user. The requirements are:

  1. What reported success is stored, once.
  2. What reported a definite failure is not stored.
  3. Nothing changes a value that is stored after the row has ended.

A column has every writer in every namespace, and TEST_SEED draws their locks and moments.
TEST_FULL=1 runs all combinations."""
import contextlib
import fcntl
import json
import os
import random
import re
import shutil
from collections import namedtuple
from pathlib import Path

import pytest
import tallyfs
from lock_clients import PATIENCE_S, Failed, Libtally, Login, Python, Shell, libtally

from tallytest import FULL, RAW, Cluster, require, run, seed, wait_for
from tallytest.conditions import start_s3, start_s3_proxy
from tallytest.files import become, fork, is_running, join, opened, outcome, put
from tallytest.mount import Mount
from tallytest.namespace import dropped_packets, unshare_mounts, unshare_network

pytestmark = pytest.mark.root

SPACES = ("keys", "cache", "blobs")
ROUTES = Libtally.ROUTES
OLD, LATER = "old\n", "later\n"  # the store already has the chunk of OLD
FIRST_UID = 20000
PARTS = 6 if FULL else 1  # of a column, because a mount lets only 500 calls wait
SHORT_TIMEOUT_S = 4  # for faults under which calls wait

# --- Rows

# `program` is a shell that runs `command`, or a library that has it as a method. `prepare` runs
# before the fault. The file has `old` at first, and `new` after a success. $F is the file, $NAME
# its name in the store, $V a text that no other row has, and ./input has that as a line.
# A writer that is_blind cannot learn of a loss, so `tally lock` must report it.
Writer = namedtuple("Writer", "program command new old prepare is_blind",
                    defaults=("$V\n", OLD, None, False))
APPENDED = OLD + "$V\n"
LIBRARIES = {"python": Python}
if os.environ.get("enable_sanitizers", "no") == "no":  # or Python cannot load it
    LIBRARIES["libtally"] = Libtally

# The first two lines are written before the fault, and no close(2) follows them.
LOGGER = ("mkfifo ready go; exec 3<>go; "
          "(exec 4>ready {}$F; echo 1 $V; echo 2 $V; exec 4>&-; read _ <&3; echo 3 $V) & cat ready")
LOGGED = "1 $V\n2 $V\n3 $V\n"


def builtins(shell):
    return [
        Writer(shell, "echo $V >$F"),
        Writer(shell, "printf '%s\\n' $V >$F", old=None),
        Writer(shell, "echo $V >>$F", APPENDED),
        Writer(shell, "printf '%s\\n' $V >>$F", old=None),
        Writer(shell, "set -C; echo $V >$F", old=None),
        Writer(shell, 'echo "1 $V\n2 $V" >$F', "1 $V\n2 $V\n"),
        Writer(shell, "printf 'old\\n%s\\n' $V >$F", APPENDED, old=None),
        Writer(shell, "printf '%9000s%s' '' $V >>$F", OLD + " " * 9000 + "$V"),
        Writer(shell, "echo $V >&3", prepare="exec 3>$F"),
        Writer(shell, "echo $V >&3", APPENDED, prepare="exec 3>>$F"),
        Writer(shell, "echo 2 $V >&3", OLD + "1 $V\n2 $V\n", prepare="exec 3>>$F; echo 1 $V >&3"),
        Writer(shell, "true >$F", "", is_blind=True),
        Writer(shell, ": >$F", "", old=None, is_blind=True),
        Writer(shell, "exec 3>&-", "", prepare="exec 3>$F", is_blind=True),
        Writer(shell, "echo >&3; wait $!", LOGGED, prepare=LOGGER.format(">"), is_blind=True),
        Writer(shell, "echo >&3; wait $!", OLD + LOGGED, prepare=LOGGER.format(">>"), is_blind=True),
    ]


WRITERS = [
    *builtins("dash"), *builtins("bash"),
    Writer("dash", "tee $F <input"),
    Writer("dash", "tee -a $F <input", APPENDED),
    Writer("dash", "cp input $F"),
    Writer("dash", "cp input $F", old=None),
    Writer("dash", "cat input >&3", prepare="exec 3>$F"),
    Writer("dash", "tally --timeout $TIMEOUT set $NAME - <input"),
    Writer("dash", "tally --timeout $TIMEOUT append $NAME - <input", APPENDED),
    *(Writer(library, "write") for library in LIBRARIES),
    *(Writer(library, "append", APPENDED) for library in LIBRARIES),
]


def variants(writer):
    """Return the locks and moments that apply. An "early" fault precedes the lock. A "late" one
    follows the lock, the preparation, and a library's first request."""
    if writer.is_blind:
        locks = ["tally lock"]
    elif writer.program in LIBRARIES:
        locks = ["no lock", "tally lock", writer.program]
    elif writer.command.startswith("tally"):
        locks = ["no lock", "tally lock"]
    else:
        locks = ["no lock", "flock", "fcntl", "tally lock", *LIBRARIES]
    return [(lock, moment) for lock in locks
            for moment in (["late"] if writer.prepare else ["early", "late"])]


def cells(column, part):
    """Return the writer, namespace, lock and moment of each row."""
    rng = random.Random(f"{seed()} {column}")
    pairs = [(writer, space) for writer in WRITERS for space in SPACES
             if space != "blobs" or "append" not in writer.command]  # fs/write is for values
    if FULL:
        return [(*pair, *variant) for pair in pairs for variant in variants(pair[0])][part::PARTS]
    drawn = [(*pair, *rng.choice(variants(pair[0]))) for pair in pairs]
    # No fence protects these from a request that is left in an established connection.
    exposed = [(writer, space, "no lock", "late") for writer, space in pairs
               if writer.program in LIBRARIES]
    return list(dict.fromkeys(drawn + exposed))


class Row:
    """`said` has the error of the "writer" and of the "lock", or "" after a success. It lacks the
    writer if that did not start."""

    def __init__(self, site, number, writer, space, lock, moment):
        self.site, self.writer, self.space, self.lock, self.moment = site, writer, space, lock, moment
        self.uid, self.key, self.lock_key = FIRST_UID + number, f"t/{number}", f"t/{number}.lock"
        self.name, self.text = f"/{space}/{self.key}", f"row-{number}-{os.urandom(8).hex()}"
        key_file = site.sandbox.write(f"rows/{number}/key", site.key)
        self.dir, self.login = key_file.parent, Login(site.urls, str(key_file), None)
        (self.dir / "input").write_text(f"{self.text}\n")
        for path in self.dir, key_file:
            os.chown(path, self.uid, self.uid)
        site.store("keys", self.lock_key, "")
        if writer.old:
            site.store(space, self.key, writer.old)
        self.said = {}

    def __str__(self):
        script = "; ".join(filter(None, [self.writer.prepare, self.writer.command]))
        return (f"{self.name} ({'existing' if self.writer.old else 'new'}), {self.lock}, "
                f"{self.moment} fault, {self.writer.program} {script!r}")

    def run(self, await_fault):
        """Act as the row's user, in a child process."""
        become(self.uid)
        os.chdir(self.dir)
        os.environ.update(F=f"{self.site.mount}{self.name}", NAME=self.name, V=self.text,
                          TIMEOUT=str(self.site.timeout_s))
        if self.moment == "early":
            await_fault()
        with self.recording("lock"), contextlib.ExitStack() as stack:
            write = self.prepare(stack)
            if self.moment == "late":
                await_fault()
            with self.recording("writer"):
                write()
        Path("said").write_text(json.dumps(self.said))

    @contextlib.contextmanager
    def recording(self, actor):
        try:
            yield
            self.said[actor] = ""
        except (Failed, OSError, tallyfs.Error) as error:
            self.said[actor] = f"{type(error).__name__}: {error}"

    def prepare(self, stack):
        """Take the lock until the stack ends, and return a function that writes."""
        program, command, timeout_s = self.writer.program, self.writer.command, self.site.timeout_s
        lock_file = f"{self.site.mount}/keys/{self.lock_key}"
        lease_s = timeout_s + 2
        by_name = f"tally --timeout {timeout_s} lock --lease {lease_s} {self.lock_key} --".split()
        locker = {"flock": ["flock", lock_file], "tally lock": by_name}.get(self.lock, [])

        def connect(library):
            return stack.enter_context(LIBRARIES[library].open(self.login, timeout_s))

        if self.lock == "fcntl":
            fcntl.lockf(stack.enter_context(opened(lock_file, os.O_RDWR)), fcntl.LOCK_EX)
        elif self.lock in LIBRARIES:
            client = stack.enter_context(connect(self.lock).lock(f"/keys/{self.lock_key}", lease_s))
        if program not in LIBRARIES:
            shell = stack.enter_context(Shell(self.login, *locker, program, "-s"))
            shell.run(self.writer.prepare or ":")
            return lambda: shell.run(command)
        if locker:
            job = stack.enter_context(Shell(self.login, *locker))
            os.environ["TALLY_FENCE"] = job.run("echo $TALLY_FENCE")
        if self.lock != program:
            client = connect(program)
        if self.moment == "late":
            client.read(self.name)
        return lambda: getattr(client, command)(self.name, f"{self.text}\n")

    def stored(self):
        value = self.site.mount.stored(self.space, self.key)
        return None if value is None else value.decode(errors="replace")

    def has_succeeded(self):
        return self.said.get("writer") == "" and not (self.writer.is_blind and self.said["lock"])

    def is_in_doubt(self):
        """Return whether a failure leaves the outcome open."""
        error = self.said.get("writer")
        if error is None:
            return False
        if "echo: I/O error" in error or "printf: I/O error" in error:  # all that dash says
            return self.site.drops_packets
        is_killed = "exited with status" in error
        return self.writer.is_blind or is_killed or bool(
            re.search(r"Connection timed out|: status 4:|OutcomeUnknown|\(-5021\)", error))

    def allowed(self):
        """Return the contents that agree with what the row has said."""
        old, new = self.writer.old, self.writer.new.replace("$V", self.text)
        if self.has_succeeded():
            return {new}
        # Each line may be a write of its own, and opening may have created or emptied the file.
        lines = new.splitlines(keepends=True)
        parts = {"".join(lines[:n]) for n in range(1, len(lines))}
        if old is None or (self.writer.prepare and not new.startswith(old)):
            parts.add("")
        if self.writer.program == "bash" and self.space != "blobs" and "9000" in self.writer.command:
            parts.add(new[:len(old) + 8192])
        if self.writer.program == "bash" and "\n" in self.writer.command:
            parts.add("\n")  # it continues after a refusal; see "Replacing a value" in SEMANTICS.md
        return {old} | parts | ({new} if self.is_in_doubt() else set())


# --- Columns


class Site:
    """A cluster and a mount, in private namespaces. All clients use its last node. With
    fails_over, they know all nodes, and the mount begins with that one."""

    def __init__(self, sandbox, cells):
        require("dash", "flock", "ss")
        unshare_network()
        if not unshare_mounts():
            pytest.skip("cannot create a mount namespace")
        self.sandbox, self.cells, self.drops_packets = sandbox, cells, False

    def start(self, cluster=None, timeout_s=PATIENCE_S, fails_over=False, **env):
        self.cluster = (cluster or Cluster(self.sandbox, 1, env=env)).keep_leader().start()
        self.node, self.timeout_s = self.cluster.nodes[-1], timeout_s
        self.urls = self.cluster.urls if fails_over else self.node.url()
        sockets = ",".join(str(node.socket) for node in self.cluster.nodes[::-1])
        self.mount = Mount(self.sandbox, self.node, "mount", "allow_other", f"timeout={timeout_s}",
                           f"keyfile={self.new_key()}", source=fails_over and sockets).start()
        for space in SPACES:
            os.mkdir(f"{self.mount}/{space}/t")
            os.chmod(f"{self.mount}/{space}/t", 0o777)

    def new_key(self):
        self.key = self.node.create_key()
        return self.sandbox.write("key", self.key)

    def accepts(self, space, key, text):
        """Try to store a file over the node's socket, as another host would."""
        route = f"{ROUTES[space]}set?key={key}&perm=666"
        response = self.node.api.request("POST", route, text.encode(), Content_Type=RAW)
        assert response.status != 400, response
        return response.status == 200

    def store(self, space, key, text):
        wait_for(lambda: self.accepts(space, key, text), f"a write to {space}/{key}")

    def wait_until_refused(self, space):
        wait_for(lambda: not self.accepts(space, f"probe-{os.urandom(8).hex()}", os.urandom(8).hex()),
                 f"a refusal in {space}")

    def wait_until_quiet(self):
        """Wait until the mount has stored all that it can, and no request is left in a socket."""
        def is_delivered():
            clients, servers = (run("ss", "-Htn", f"{end} = :{self.node.port}").out.splitlines()
                                for end in ("dport", "sport"))
            unsent = [int(line.split()[2]) for line in clients]
            unread = [int(line.split()[1]) for line in servers]
            return max(unsent + unread, default=0) <= 1  # a FIN counts as one byte

        wait_for(lambda: outcome(put, f"{self.mount}/blobs/recovered", b"yes") is None, "the mount")
        self.mount.stop()
        wait_for(is_delivered)
        for space in SPACES:  # ordered after what the node has received
            self.store(space, "barrier", os.urandom(8).hex())

    def run_rows(self, rows, fault):
        """Start the rows, and enter the fault when all wait for it. Return when they have ended."""
        (ready, is_ready), (go, may_go) = os.pipe(), os.pipe()

        def run_row(row):
            os.close(may_go)
            os.environ["PATH"] = f"{self.sandbox.dir}:/usr/bin:/bin"
            row.run(lambda: (os.close(is_ready), os.read(go, 1)))

        shutil.copy(shutil.which("tally"), self.sandbox.dir)  # the build may be private
        if "libtally" in LIBRARIES:
            libtally()  # likewise
        pids = {fork(run_row, row): row for row in rows}
        os.close(is_ready)
        os.read(ready, 1)
        fault()
        for fd in ready, go, may_go:
            os.close(fd)
        for pid, row in pids.items():
            wait_for(lambda: not is_running(pid), f"the end of {row}")
            join(pid)
            row.said = json.loads((row.dir / "said").read_text())

    def check(self, fault, refused):
        """Run the rows under a fault, which is a context manager. It must make some writer fail in
        each of the namespaces `refused`. Without any, everything must succeed."""
        rows = [Row(self, number, *cell) for number, cell in enumerate(self.cells)]
        self.mount.catch_up()
        with contextlib.ExitStack() as stack:
            self.run_rows(rows, lambda: stack.enter_context(fault))
            problems = [f"{row}: has {stored!r} after {row.said}" for row in rows
                        if (stored := row.stored()) not in row.allowed()]
            if not self.drops_packets:  # which must not flow before the later values are stored
                stack.close()
            for row in rows:
                self.store(row.space, row.key, LATER)
        self.wait_until_quiet()
        problems += [f"{row}: the later value became {stored!r} after {row.said}" for row in rows
                     if (stored := row.stored()) != LATER]
        problems += [f"{row}: {row.said}" for row in rows if not refused and any(row.said.values())]
        problems += [f"the fault had no effect in {space}" for space in refused
                     if not any(row.said.get("writer") for row in rows if row.space == space)]
        print(sum(row.has_succeeded() for row in rows), "of", len(rows), "rows succeeded")
        if problems:
            pytest.fail("\n".join(problems), pytrace=False)
        return rows


@pytest.fixture(params=range(PARTS))
def site(sandbox, request):
    return Site(sandbox, cells(request.node.name, request.param))


def test_no_fault(site):
    site.start()
    site.check(contextlib.nullcontext(), refused=())


@pytest.mark.parametrize("extent", ["one", "all"])
def test_full_disk(site, sandbox, extent):
    """One full node stops no client that knows the others."""
    cluster = Cluster(sandbox, env={"TALLY_MIN_FREE_BYTES": "16M"})
    full, refused = (cluster.nodes, SPACES) if extent == "all" else (cluster.nodes[-1:], [])
    for node in full:
        disk = node.dir / "disk"
        disk.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=160M", "none", disk)
        sandbox.callback(run, "umount", "--lazy", disk)
        node.data = disk / "data"

    @contextlib.contextmanager
    def filled():
        fillers = [node.data.parent / "filler" for node in full]
        for filler in fillers:
            run("fallocate", "-l", shutil.disk_usage(filler.parent).free - (1 << 20), filler)
        for space in refused or ["blobs"]:
            site.wait_until_refused(space)
        yield
        for filler in fillers:
            filler.unlink()

    site.start(cluster, fails_over=extent == "one")
    site.check(filled(), refused)


def test_full_store(site):
    """A store that has merely reached its limit accepts small writes again when it shrinks by a
    page, so lower the limit instead."""
    @contextlib.contextmanager
    def filled():
        for n in range(6):
            site.store("keys", f"filler/{n}", "x" * 500000)
        site.node.stop()
        site.node.start(env={"TALLY_MAX_STORE_BYTES": "2M"})
        yield
        site.node.tally("delete", "-r", "filler/", "--yes", on_socket=True)

    site.start()
    site.check(filled(), SPACES)


def test_quota(site):
    site.start()
    site.check(site.mount.quota_reached(), ["keys", "blobs"])


def test_bucket_fails_while_the_node_is_idle(site, sandbox):
    @contextlib.contextmanager
    def failing():
        sandbox.write("fault", "internal")
        yield
        sandbox.write("fault", "")

    env = start_s3_proxy(sandbox, start_s3(sandbox))
    site.start(timeout_s=SHORT_TIMEOUT_S, TALLY_BLOBS_BACKEND="s3",
               TALLY_BLOBS_S3="s3://tally/blobs", **env)
    site.check(failing(), ["blobs"])


def test_revoked_key(site):
    @contextlib.contextmanager
    def revoked():
        site.node.tally("key", "revoke", site.key)
        yield
        site.new_key()

    site.start(timeout_s=SHORT_TIMEOUT_S)
    site.check(revoked(), SPACES)


@pytest.mark.parametrize("direction", ["to", "from"])
def test_dropped_packets(site, direction):
    site.drops_packets = True
    site.start(timeout_s=SHORT_TIMEOUT_S)
    rows = site.check(dropped_packets(**{f"{direction}_ports": [site.node.port]}), SPACES)
    assert any(row.is_in_doubt() for row in rows), "no request was sent"
