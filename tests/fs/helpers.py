# SPDX-License-Identifier: Apache-2.0
"""Helpers shared by the Python tests of the mount."""
import contextlib
import errno
import json
import os
import subprocess
import sys
import time
import traceback

DEADLINE_S = 60
CREATE = os.O_WRONLY | os.O_CREAT | os.O_TRUNC


def put(path, data):
    with open(path, "wb") as f:
        f.write(data)


def get(path):
    """Read a file from another process. Return None if that fails."""
    r = subprocess.run(["cat", path], capture_output=True)
    return None if r.returncode else r.stdout


def stored(space, name):
    """Return what the daemon has in keys, cache or blobs, or None."""
    command = {"keys": [], "cache": ["cache"], "blobs": ["blob"]}[space]
    r = subprocess.run(["tally", *command, "get", name], capture_output=True)
    assert r.returncode in (0, 1), r.stderr
    return None if r.returncode else r.stdout


def tally(*args):
    return subprocess.run(["tally", *args], check=True, stdout=subprocess.PIPE).stdout


@contextlib.contextmanager
def quota_reached():
    """Limit the tenant to the bytes that it uses now."""
    used = json.loads(tally("--json", "limits"))["usage"]["bytes_on_disk"]
    tally("limits", f"bytes={max(used, 1)}")
    try:
        yield
    finally:
        tally("limits", "bytes=0")


@contextlib.contextmanager
def opened(path, flags, mode=0o644):
    fd = os.open(path, flags, mode)
    try:
        yield fd
    finally:
        os.close(fd)


def wait(what, condition):
    until = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < until, f"timed out waiting for: {what}"
        time.sleep(0.005)


def equal(got, want):
    def brief(v):
        return f"{v[:40]!r}... ({len(v)} bytes)" if isinstance(v, bytes) and len(v) > 60 else repr(v)

    assert got == want, f"got {brief(got)}, expected {brief(want)}"


def expect(path, data):
    """Wait until another process reads data from path."""
    try:
        wait(path, lambda: get(path) == data)
    except AssertionError:
        equal(get(path), data)


def fails(code, call, *args):
    """Require that call(*args) fails with this errno."""
    try:
        call(*args)
    except OSError as e:
        equal(errno.errorcode[e.errno], errno.errorcode[code])
    else:
        raise AssertionError(f"succeeded instead of failing with {errno.errorcode[code]}")


def spawn(call, *args):
    """Run call(*args) in a child process, and return its pid for join()."""
    pid = os.fork()
    if pid:
        return pid
    try:
        call(*args)
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def join(*pids):
    equal([os.waitpid(pid, 0)[1] for pid in pids], [0] * len(pids))


def run_tests(namespace, *variants):
    """Run each test_* function of namespace in a child process, once for each
    variant if it takes an argument. TEST_CASE selects tests by name."""
    failed = ran = 0
    for name, test in list(namespace.items()):
        if not name.startswith("test_") or os.environ.get("TEST_CASE", "") not in name:
            continue
        for args in [(v,) for v in variants] if test.__code__.co_argcount else [()]:
            ran += 1
            if os.waitpid(spawn(test, *args), 0)[1]:
                print(f"FAIL: {name}", *args, flush=True)
                failed += 1
    print(f"{ran} tests, {failed} failed")
    sys.exit(failed > 0 or (ran == 0 and "TEST_CASE" not in os.environ))
