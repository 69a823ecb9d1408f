# SPDX-License-Identifier: Apache-2.0
"""The ways in which the jobs of the lock tests take locks and reach files.

A name is like "/keys/app/file". Reading returns text, or None if the file is missing."""
import contextlib
import ctypes
import functools
import os
import re
import select
import signal
import subprocess
from collections import namedtuple

import tallyfs

from tallytest import BUILD, DEADLINE_S, RAW, V1
from tallytest.process import environment

PATIENCE_S = 60  # all leases and the timeouts of clients, which no fault or stall may reach
ENOTFOUND, LEASE_WAIT = -5005, 1  # of tally.h

Login = namedtuple("Login", "nodes key_file ca_file")


class Failed(Exception):
    """A program or libtally has reported an error."""


def split(name):
    return name[1:].split("/", 1)


class Shell:
    """A shell that runs one command at a time. `locker` is a command prefix, such as flock FILE.
    Entering waits until the shell runs, and leaving requires the exit status 0."""

    def __init__(self, login, *locker):
        self.process = subprocess.Popen(
            [*locker, "sh"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT, bufsize=0, env=environment({
                "TALLY_URL" if login.key_file else "TALLY_SOCKET": login.nodes,
                "TALLY_KEY": login.key_file, "TALLY_CA": login.ca_file, "LC_ALL": "C"}))

    def __enter__(self):
        self.run(":")
        return self

    def __exit__(self, kind, *_):
        if self.process.returncode is None:
            output = self.process.communicate(timeout=DEADLINE_S)[0]
            if self.process.returncode and not kind:
                raise self._failure(output)

    def cancel(self):
        """Send SIGTERM to the locker, which must then report that the shell has died of it."""
        self.process.terminate()
        self.process.wait(DEADLINE_S)
        output = self.process.communicate(timeout=DEADLINE_S)[0]
        if self.process.returncode != 128 + signal.SIGTERM:
            raise self._failure(output)

    def _failure(self, output):
        return Failed(f"{self.process.args[0]} exited with status {self.process.returncode}: "
                      f"{output.decode().strip()}")

    def run(self, command, missing=None):
        """Return the output, or None after an error that contains the text `missing`."""
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(f"{command}; printf '\\n%d\\a' $?\n".encode())
        output, poll = b"", select.poll()
        poll.register(self.process.stdout, select.POLLIN)
        while b"\a" not in output:
            if not poll.poll(DEADLINE_S * 1000):
                self.process.kill()
                raise AssertionError(f"{self.process.args} hangs at {command!r}")
            if not (part := self.process.stdout.read(4096)):
                self.process.communicate(timeout=DEADLINE_S)
                raise self._failure(output)
            output += part
        text, _, status = output.decode().partition("\a")[0].rpartition("\n")
        if status == "0":
            return re.sub(r"tally: still waiting .*\n", "", text).strip()  # from stderr
        if missing and missing in text:
            return None
        raise Failed(f"{command}: status {status}: {text.strip()}")


class View(namedtuple("View", "mount root")):
    """A mount, and the directory of the store that it shows."""

    def shows(self, name):
        return name.startswith(self.root)

    def path(self, name):
        return os.path.join(self.mount, name.removeprefix(self.root))


class Mounted:
    def __init__(self, shell, view):
        self.run, self.path, self.mount = shell.run, view.path, view.mount

    def sync(self):
        self.run(f"sync {self.mount}")

    def read(self, name):
        return self.run(f"cat {self.path(name)}", missing="No such file")

    def write(self, name, value):
        self.run(f"echo {value} >{self.path(name)}" if value else f": >{self.path(name)}")

    def remove(self, name):
        self.run(f"rm {self.path(name)}")

    def rename(self, old, new):
        self.run(f"mv -T {self.path(old)} {self.path(new)}")


class Cli:
    TALLY = f"tally --timeout {PATIENCE_S}"

    def __init__(self, shell):
        self.run = shell.run

    def read(self, name):
        return self.run(f"{self.TALLY} get {name}", missing="no such entry")

    def write(self, name, value):
        self.run(f"printf %s '{value}' | {self.TALLY} set {name} -")

    def remove(self, name):
        self.run(f"{self.TALLY} delete {name}")

    def rename(self, old, new):
        self.run(f"{self.TALLY} mv {old} {new}")


class Python:
    def __init__(self, db):
        self.db, self.write, self.remove = db, db.set, db.delete

    @classmethod
    @contextlib.contextmanager
    def open(cls, login, timeout_s=PATIENCE_S):
        with tallyfs.Client(**login._asdict(), timeout=timeout_s) as db:
            yield cls(db)

    @contextlib.contextmanager
    def lock(self, name, lease_s=PATIENCE_S, **options):
        with self.db.lock(name, ttl=lease_s, **options) as held:
            yield Python(held)

    def read(self, name):
        value = self.db.get(name)
        return None if value is None else value.decode().strip()

    def append(self, name, value):
        space, path = split(name)
        self.db.call("POST", "fs/write", value.encode(), space=space, path=path, mode="append")

    def rename(self, old, new):
        space, path = split(old)
        self.db.call("POST", "fs/rename", space=space, from_=path, to=split(new)[1])


class Pointer(ctypes.c_void_p):
    """ctypes does not convert a subclass to an integer."""


@functools.cache
def libtally():
    lib = ctypes.CDLL(str(BUILD.resolve() / "libtally.so.0.0.0"))
    lib.tally_call_new.restype = lib.tally_lease_client.restype = Pointer
    lib.tally_call_response.restype = lib.tally_last_error.restype = ctypes.c_char_p
    return lib


def check(err):
    if err:
        raise Failed(f"libtally: {libtally().tally_last_error().decode()} ({err})")


class Libtally:
    ROUTES = {"keys": "", "cache": "cache/", "blobs": "blob/"}

    def __init__(self, client):
        self.client = client

    @classmethod
    @contextlib.contextmanager
    def open(cls, login, timeout_s=PATIENCE_S):
        settings = dict(key_file=login.key_file, ca_file=login.ca_file,
                        timeout_ms=timeout_s * 1000)
        options = [f"{name}={value}".encode() for name, value in settings.items() if value]
        array, client = (ctypes.c_char_p * (len(options) + 1))(*options), Pointer()
        check(libtally().tally_client_open(login.nodes.encode(), array, ctypes.byref(client)))
        try:
            yield cls(client)
        finally:
            libtally().tally_client_close(client)

    @contextlib.contextmanager
    def lock(self, name, lease_s=PATIENCE_S, flags=LEASE_WAIT):
        lib, lease = libtally(), Pointer()
        check(lib.tally_lease_acquire(self.client, split(name)[1].encode(), lease_s,
                                      flags, ctypes.byref(lease)))
        try:
            yield Libtally(lib.tally_lease_client(lease))
        finally:
            err = lib.tally_lease_release(lease)
        check(err)

    def _call(self, method, route, arguments, body=None):
        lib = libtally()
        call = lib.tally_call_new(self.client, method.encode(), (V1 + route).encode())
        try:
            for name, value in arguments.items():
                lib.tally_call_arg(call, name.encode(), value.encode())
            if method == "GET":
                lib.tally_call_header(call, b"Accept", RAW.encode())
            else:
                lib.tally_call_header(call, b"Idempotency-Key", os.urandom(16).hex().encode())
            if body is not None:
                lib.tally_call_body(call, RAW.encode(), body, ctypes.c_size_t(len(body)))
            err = lib.tally_call_run(call)
            if method == "GET" and err == ENOTFOUND:
                return None
            check(err)
            return lib.tally_call_response(call, None).decode().strip()
        finally:
            lib.tally_call_free(call)

    def _entry(self, method, verb, name, body=None):
        space, path = split(name)
        return self._call(method, self.ROUTES[space] + verb, {"key": path}, body)

    def read(self, name):
        return self._entry("GET", "get", name)

    def write(self, name, value):
        self._entry("POST", "set", name, value.encode())

    def append(self, name, value):
        space, path = split(name)
        self._call("POST", "fs/write", {"space": space, "path": path, "mode": "append"},
                   value.encode())

    def remove(self, name):
        self._entry("POST", "delete", name)

    def rename(self, old, new):
        space, path = split(old)
        self._call("POST", "fs/rename", {"space": space, "from": path, "to": split(new)[1]})
