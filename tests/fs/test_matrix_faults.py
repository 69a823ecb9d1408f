# SPDX-License-Identifier: Apache-2.0
"""No acknowledged byte is lost, whatever the interpreter, way of writing and fault.

For each fault, start writers for each interpreter, form and namespace. Each
opens its file and pauses; then the fault is injected and the writers continue.

The writers run under strace, which records the result of every write, fsync and
close, including those that a program ignores. What the daemon has afterwards is
compared with that record:

  keys/   every byte whose write succeeded is stored, and no refused byte is;
  blobs/  every byte written before a successful close or fsync is stored.

In addition, exit status 0 means that everything is stored, and a rename never
installs a partial file.
"""
import contextlib
import itertools
import os
import re
import subprocess
import sys

import pytest

from tallytest import FULL, Cluster, require, run, wait_for
from tallytest.files import put
from tallytest.mount import Mount

OLD = b"old\n"
FORMS = ("truncate", "append", "group", "pipeline", "rename")

# Each writer stores the files $A and $B in $F. pause() writes a line to
# descriptor 3 and waits for end of file on descriptor 4.
SHELL = """
pause() { echo >&3; read -r _ <&4 || :; }
builtins() { pause; printf '%s\\n' "$(cat "$A")"; printf '%s\\n' "$(cat "$B")"; }
case $FORM in
truncate) builtins >"$F" ;;
append) builtins >>"$F" ;;
group) { /bin/cat "$A"; pause; /bin/sed '' "$B"; } >"$F" ;;
pipeline) /bin/cat "$A" "$B" | { pause; /bin/sed ''; } >"$F" ;;
rename) { /bin/cat "$A"; pause; /bin/sed '' "$B"; } >"$F.tmp"; mv "$F.tmp" "$F" ;;
esac
"""
PYTHON = """
import os
a, b, path, form = (os.environ[n] for n in ("A", "B", "F", "FORM"))
def pause():
    os.write(3, b"\\n")
    os.read(4, 1)
def run(command, f):
    stdout = [(os.POSIX_SPAWN_DUP2, f.fileno(), 1)]
    pid = os.posix_spawn("/bin/sh", ["sh", "-c", command], os.environ, file_actions=stdout)
    assert os.waitpid(pid, 0)[1] == 0
with open(path + ".tmp" * (form == "rename"), "a" if form == "append" else "w") as f:
    if form == "pipeline":
        pause()
        run('cat "$A" "$B" | sed ""', f)
    else:
        f.write(open(a).read())
        if form == "group":
            f.flush()
        pause()
        run('sed "" "$B"', f) if form == "group" else f.write(open(b).read())
if form == "rename":
    os.replace(path + ".tmp", path)
"""
PERL = r"""
my ($path, $form) = @ENV{"F", "FORM"};
open my $ready, ">&=", 3; open my $go, "<&=", 4;
sub pause { syswrite $ready, "\n"; sysread $go, my $byte, 1 }
sub slurp { local $/; open my $in, "<", shift or die; <$in> }
open STDOUT, $form eq "append" ? ">>" : ">", $path . ($form eq "rename" ? ".tmp" : "") or die $!;
if ($form eq "pipeline") {
    pause;
    system('cat "$A" "$B" | sed ""') == 0 or die;
} else {
    print slurp $ENV{A} or die $!;
    $| = 1 if $form eq "group";
    pause;
    if ($form eq "group") { system('sed "" "$B"') == 0 or die }
    else { print slurp $ENV{B} or die $! }
}
close STDOUT or die $!;
$form ne "rename" or rename "$path.tmp", $path or die $!;
"""
INTERPRETERS = {
    "dash": ["dash", "-ec", SHELL],
    "bash": ["bash", "-ec", SHELL],
    "busybox": ["busybox", "sh", "-ec", SHELL],
    "python": [sys.executable, "-ISc", PYTHON],
    "perl": ["perl", "-e", PERL],
}
TRACED = "write,pwrite64,writev,pwritev,sendfile,splice,copy_file_range,close,fsync,fdatasync"
# After these errors, a write may or may not have been applied.
IN_DOUBT = {"ETIMEDOUT", "ENOTCONN", "ECONNABORTED"}


def unhex(text):
    return bytes.fromhex(text.replace("\\x", ""))


def system_calls(trace, path):
    """Yield (name, data, result) for the calls on path, in order of completion.
    The result is a number or the name of an errno."""
    unfinished = {}
    with open(trace) as f:
        for line in f:
            pid, line = line.rstrip().split(None, 1)
            if line.endswith("<unfinished ...>"):
                unfinished[pid] = line
                continue
            if line.startswith("<..."):
                line = unfinished.pop(pid) + line
            files = [unhex(p).decode() for p in re.findall(r"\d<((?:\\x..)+)>", line)]
            if not any(p.startswith(path) for p in files):
                continue
            result = re.search(r" = (?:(\d+)|-1 (\w+) .*)$", line)
            data = re.search(r'"((?:\\x..)*)"', line)
            yield (line.split("(")[0], unhex(data[1]) if data else b"",
                   result[2] or int(result[1]))


class Writer:
    """One program under strace. scratch has its input files, a and b, and its logs."""

    def __init__(self, mount, space, interpreter, form):
        self.mount, self.scratch = mount, mount.sandbox.dir
        self.space, self.interpreter, self.form = space, interpreter, form
        self.name = f"{interpreter}-{form}/file"
        self.path = f"{mount}/{space}/{self.name}"
        self.log = f"{self.scratch}/{space}-{interpreter}-{form}"
        os.mkdir(os.path.dirname(self.path))
        put(self.path, OLD)

    def start(self):
        """Return when the program has opened its file and paused."""
        self.process = self.mount.sandbox.spawn(
            "sh", "-c", 'exec "$@" 3>&1 4<&0 2>"$0"', f"{self.log}.err",
            "strace", "-f", "--seccomp-bpf", "-qq", "-y", "-xx", "-s", "100000",
            "-e", f"trace={TRACED}", "-e", "signal=none", "-o", f"{self.log}.trace",
            *INTERPRETERS[self.interpreter], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            env={"PATH": "/usr/bin:/bin", "A": self.scratch / "a", "B": self.scratch / "b",
                 "F": self.path, "FORM": self.form})
        assert self.process.stdout.read(1), f"{self.name} did not start: {self.errors()}"

    def errors(self):
        with open(f"{self.log}.err") as f:
            return f.read().strip()[-200:]

    def read_trace(self):
        """Set what must be stored, what may be, and whether a call failed."""
        self.required = self.allowed = b""
        self.failed = self.in_doubt = False
        for call, data, result in system_calls(f"{self.log}.trace", self.path):
            if call in ("close", "fsync", "fdatasync"):
                if result == 0:
                    self.required = self.allowed
            elif call != "write":
                assert not result or isinstance(result, str), f"cannot interpret {call}"
                continue
            elif isinstance(result, int):
                self.allowed += data[:result]
            self.failed |= isinstance(result, str)
            self.in_doubt |= result in IN_DOUBT
        if self.space == "keys":
            self.required = self.allowed

    def check(self, whole, must_succeed, must_fail):
        """Return a description of what is wrong, or None."""
        self.status = self.process.returncode
        self.read_trace()
        base = OLD * (self.form == "append")
        before = OLD
        got = final = self.mount.stored(self.space, self.name)
        if self.form == "rename":
            if final not in (OLD, whole):
                return f"the rename installed {len(final or b'')} bytes"
            if final == OLD:
                before, got = b"", self.mount.stored(self.space, self.name + ".tmp") or b""
        if got is None:
            return "the file is gone"
        if self.required or got != before:
            if not got.startswith(base + self.required):
                return f"{len(self.required)} bytes were acknowledged, {len(got)} are stored"
            if not (base + (whole if self.in_doubt else self.allowed)).startswith(got):
                return "bytes are stored that were refused or never written"
            if not got and self.failed and self.space == "keys":
                return "a refused first write destroyed the old value"
        # A shell ignores the result of closing the output of its builtins.
        unchecked_close = (self.space == "blobs" and self.form in ("truncate", "append")
                           and INTERPRETERS[self.interpreter][-1] is SHELL and self.in_doubt)
        if self.status == 0 and final != base + whole and not unchecked_close:
            return f"exit status 0, but {len(final)} of {len(base + whole)} bytes are stored"
        if must_succeed and (self.status or self.allowed != whole):
            return f"exit status {self.status} after {len(self.allowed)} bytes"
        if must_fail and not self.failed:
            return "no call failed, so the fault had no effect"
        return None


def cells():
    """Return the namespace, interpreter and form of each writer. Without TEST_FULL, a
    form is run by one shell and by Python or Perl, and each of those runs several forms."""
    shells = itertools.cycle(["dash", "bash", "busybox"])
    others = itertools.cycle(["python", "perl"])
    return [(space, interpreter, form) for space in ("keys", "blobs") for form in FORMS
            for interpreter in (INTERPRETERS if FULL else (next(shells), next(others)))]


def check_writers(mount, fault, size=9000, must_succeed=False, must_fail=True):
    """Run the writers, which continue inside the context manager `fault`."""
    a, b = (b"".join(b"%c%08d\n" % (tag, i) for i in range(n // 10))
            for tag, n in ((b"a", 3000), (b"b", size)))
    mount.sandbox.write("a", a)
    mount.sandbox.write("b", b)
    writers = [Writer(mount, *cell) for cell in cells()]
    for w in writers:
        w.start()
    with fault:
        for w in writers:
            w.process.stdin.close()
        for w in writers:
            w.process.wait()
    mount.node.tally("set", "barrier", "1")  # ordered after any write that is in doubt
    problems = [f"{w.space}/{w.name}: {problem}; stderr: {w.errors()!r}" for w in writers
                if (problem := w.check(a + b, must_succeed, must_fail))]
    assert not problems, "\n".join(problems)


@pytest.fixture
def cluster(sandbox):
    require("strace", "dash", "busybox", "perl")
    if run("strace", "-o", os.devnull, "true", status=None).status:
        pytest.skip("strace cannot trace processes here")
    limits = {"TALLY_MAX_VALUE_SIZE": "32K", "TALLY_MAX_BLOB_SIZE": "32K"}
    return Cluster(sandbox, env=limits).start()


@pytest.fixture
def mount(sandbox, cluster):
    return Mount(sandbox, cluster[1], "mount").start()


def test_without_a_fault(mount):
    check_writers(mount, contextlib.nullcontext(), must_succeed=True, must_fail=False)


def test_quota_is_reached(mount):
    check_writers(mount, mount.quota_reached())


def test_size_limit_is_exceeded(mount):
    check_writers(mount, contextlib.nullcontext(), size=40000)


def test_quorum_is_lost(cluster, mount):
    def is_writable():
        return not cluster[1].tally("--timeout", 2, "set", "probe", "x", status=None).status

    @contextlib.contextmanager
    def quorum_lost():
        with cluster[2].paused(), cluster[3].paused():
            wait_for(lambda: not is_writable(), "the loss of quorum")
            yield
        wait_for(is_writable)

    check_writers(mount, quorum_lost())


@contextlib.contextmanager
def after(event):
    event()
    yield


def test_worker_is_killed(mount):
    check_writers(mount, after(mount.crash_worker), must_fail=False)


def test_tallyfs_is_killed(mount):
    check_writers(mount, after(mount.kill))
