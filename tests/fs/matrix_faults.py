# SPDX-License-Identifier: Apache-2.0
"""matrix_faults.py MOUNT SCRATCH TALLYFS_PID NODE_PID NODE_PID

For each fault, start one writer for every interpreter, form and namespace. Each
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
import signal
import subprocess
import sys
import time

from helpers import put, quota_reached, stored, tally, wait

mount, scratch = sys.argv[1:3]
tallyfs, *other_nodes = map(int, sys.argv[3:])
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
IN_DOUBT = {"ETIMEDOUT", "ENOTCONN", "ECONNABORTED", "EINTR"}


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
    def __init__(self, fault, space, interpreter, form):
        self.space, self.interpreter, self.form = space, interpreter, form
        self.directory = f"{fault}-{interpreter}-{form}"
        self.name = f"{self.directory}/file"
        self.path = f"{mount}/{space}/{self.name}"
        self.log = f"{scratch}/{space}-{self.directory}"
        os.mkdir(os.path.dirname(self.path))
        put(self.path, OLD)

    def start(self, go):
        self.ready, ready = os.pipe()
        command = ["strace", "-f", "--seccomp-bpf", "-qq", "-y", "-xx", "-s", "100000",
                   "-e", f"trace={TRACED}", "-e", "signal=none", "-o", f"{self.log}.trace",
                   *INTERPRETERS[self.interpreter]]
        env = {"PATH": "/usr/bin:/bin", "A": f"{scratch}/a", "B": f"{scratch}/b",
               "F": self.path, "FORM": self.form}
        self.pid = os.posix_spawnp("strace", command, env, file_actions=[
            (os.POSIX_SPAWN_OPEN, 2, f"{self.log}.err", os.O_WRONLY | os.O_CREAT, 0o644),
            (os.POSIX_SPAWN_DUP2, ready, 3), (os.POSIX_SPAWN_DUP2, go, 4)])
        os.close(ready)
        assert os.read(self.ready, 1), f"{self.name} did not start: {self.errors()}"
        os.close(self.ready)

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
        self.read_trace()
        base = OLD * (self.form == "append")
        before = OLD
        got = final = stored(self.space, self.name)
        if self.form == "rename":
            if final not in (OLD, whole):
                return f"the rename installed {len(final or b'')} bytes"
            if final == OLD:
                before, got = b"", stored(self.space, self.name + ".tmp") or b""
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


@contextlib.contextmanager
def quorum_lost():
    for pid in other_nodes:
        os.kill(pid, signal.SIGSTOP)
    wait("the loss of quorum", lambda: not is_writable())
    yield
    for pid in other_nodes:
        os.kill(pid, signal.SIGCONT)
    wait("a quorum", is_writable)


def is_writable():
    return subprocess.run(["tally", "--timeout", "2", "set", "probe", "x"],
                          capture_output=True).returncode == 0


def worker():
    return int(subprocess.check_output(["pgrep", "-P", str(tallyfs)]))


def restarts():
    with open(f"{mount}.fs/log") as f:
        return f.read().count("worker crashed")


@contextlib.contextmanager
def worker_killed():
    os.kill(worker(), signal.SIGKILL)
    wait("the restart", restarts)
    yield


@contextlib.contextmanager
def tallyfs_killed():
    pids = worker(), tallyfs
    os.kill(tallyfs, signal.SIGSTOP)
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    yield


def run(fault, inject, size=9000, must_succeed=False, must_fail=True):
    """Return the number of writers that went wrong."""
    began = time.monotonic()
    a, b = (b"".join(b"%c%08d\n" % (tag, i) for i in range(n // 10))
            for tag, n in ((b"a", 3000), (b"b", size)))
    put(f"{scratch}/a", a)
    put(f"{scratch}/b", b)
    writers = [Writer(fault, *cell)
               for cell in itertools.product(("keys", "blobs"), INTERPRETERS, FORMS)]
    go, release = os.pipe()
    for w in writers:
        w.start(go)
    with inject():
        os.close(release)
        for w in writers:
            w.status = os.waitstatus_to_exitcode(os.waitpid(w.pid, 0)[1])
    os.close(go)
    tally("set", "barrier", fault)  # ordered after any write that is in doubt
    wrong = 0
    for w in writers:
        problem = w.check(a + b, must_succeed, must_fail)
        if problem:
            print(f"FAIL: {w.space}/{w.name}: {problem}; stderr: {w.errors()!r}", flush=True)
            wrong += 1
    print(f"{fault}: {len(writers)} writers, {sum(w.status != 0 for w in writers)} reported "
          f"an error, {wrong} wrong ({time.monotonic() - began:.0f} s)", flush=True)
    return wrong


# Keep the pipes clear of the descriptors that the writers use.
reserved = [os.open(os.devnull, os.O_RDONLY) for _ in range(2)]
FAULTS = {
    "healthy": dict(inject=contextlib.nullcontext, must_succeed=True, must_fail=False),
    "quota": dict(inject=quota_reached),
    "size": dict(inject=contextlib.nullcontext, size=40000),
    "quorum": dict(inject=quorum_lost),
    "worker": dict(inject=worker_killed, must_fail=False),
    "killed": dict(inject=tallyfs_killed),
}
results = [run(name, **options) for name, options in FAULTS.items()
           if os.environ.get("TEST_CASE", "") in name]
sys.exit(any(results) or not results)
