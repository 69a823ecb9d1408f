# SPDX-License-Identifier: Apache-2.0
"""Under a service manager, the mount and its open files survive the death of all tallyfs
processes."""
import fcntl
import multiprocessing
import os
import socket

import pytest

from tallytest import DEADLINE_S, run, wait_for
from tallytest.files import APPEND, assert_same, fork, get, join, put, thread_states
from tallytest.mount import CAN_RESEND, Mount, start_proxy

STORED = ["tallyfs-fuse", "tallyfs-records"]


class Manager:
    """A minimal sd_notify(3) service manager for one mount, with a descriptor store."""

    def __init__(self, mount):
        self.mount, self.store = mount, {}
        self.address = str(mount.sandbox.dir / "notify")
        self.socket = mount.sandbox.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        self.socket.bind(self.address)
        self.socket.settimeout(DEADLINE_S)
        mount.sandbox.callback(lambda: [os.close(fd) for fd in self.store.values()])

    def receive(self, until):
        """Process notifications until one contains this field."""
        while True:
            text, fds, _, _ = socket.recv_fds(self.socket, 4096, 1)
            fields = dict(line.split("=", 1) for line in text.decode().splitlines())
            name = fields.get("FDNAME")
            if "FDSTORE" in fields:
                if name in self.store:
                    os.close(self.store[name])
                self.store[name] = fcntl.fcntl(fds[0], fcntl.F_DUPFD_CLOEXEC, 10)
                os.close(fds[0])
            if "FDSTOREREMOVE" in fields:
                os.close(self.store.pop(name))
            if until in fields:
                return

    def start(self):
        moves = " ".join(f"{3 + i}<&{fd}" for i, fd in enumerate(self.store.values()))
        # Like tallyfs@.service, pass the mount point as the only operand.
        command = 'TALLY_SOCKET=${@: -2:1} exec "${@:1:$#-2}" "${@: -1}"'
        self.mount.wrapper = [
            "env", f"NOTIFY_SOCKET={self.address}", f"LISTEN_FDS={len(self.store)}",
            f"LISTEN_FDNAMES={':'.join(self.store)}", "FDSTORE=2",
            "bash", "-c", f"LISTEN_PID=$$ {command} {moves}", "bash"]
        self.mount.launch(pass_fds=list(self.store.values()))
        self.receive("READY")
        assert list(self.store) == STORED

    def stop(self):
        self.mount.process.terminate()
        for _ in STORED:
            self.receive("FDSTOREREMOVE")
        assert self.mount.wait() == 0


# The descriptors belong to a child, since starting tallyfs from a process that has
# files open in the mount would wait for the mount to close them.
def use_files(mount, pipe):
    """Keep a working directory and two files open, and use them after a restart."""
    content = os.urandom(900000)
    put(f"{mount}/keys/big", content)
    os.mkdir(f"{mount}/keys/dir")
    os.chdir(f"{mount}/keys/dir")
    reader, writer = os.open("../big", os.O_RDONLY), os.open("../log", APPEND)
    head = os.read(reader, 100000)
    os.write(writer, b"1")
    pipe.send("ready")
    pipe.recv()
    os.write(writer, b"2")
    assert_same(head + os.read(reader, len(content)), content)
    put("file", b"3")
    assert get("file") == b"3" and get("../log") == b"12"


@pytest.fixture
def manager(sandbox, node):
    manager = Manager(Mount(sandbox, node, "mount"))
    manager.start()
    return manager


@pytest.mark.parametrize("victims", ["all", "supervisor"])
def test_open_files_survive_a_restart(manager, victims):
    mount, (pipe, child_pipe) = manager.mount, multiprocessing.Pipe()
    user = fork(use_files, mount, child_pipe)
    child_pipe.close()
    pipe.recv()
    worker = mount.worker
    if victims == "all":
        mount.kill()
    else:
        mount.process.kill()
        mount.wait()
    wait_for(lambda: thread_states(worker) <= {"Z"}, "the worker to exit")
    if CAN_RESEND:  # the request is then pending during the restart
        pipe.send("continue")
        manager.start()
    else:
        manager.start()
        pipe.send("continue")
    join(user)
    assert mount.is_mounted() and mount.stored("keys", "log") == b"12"
    manager.stop()


@pytest.mark.skipif(not CAN_RESEND, reason="the kernel cannot resend requests")
def test_an_append_that_the_last_process_stored_is_not_repeated(sandbox, node):
    hold = sandbox.dir / "hold"
    proxy = start_proxy(sandbox, node, PROXY_HOLD=hold, PROXY_HOLD_TEXT="blob/commit")
    manager = Manager(mount := Mount(sandbox, node, "mount", url=proxy))
    manager.start()
    put(log := f"{mount}/blobs/log", b"1")
    hold.touch()
    user = fork(put, log, b"2", APPEND)
    wait_for(hold.read_text, "the commit")
    worker = mount.worker
    mount.process.kill()
    mount.wait()
    wait_for(lambda: hold.read_text().count("held") == 2, "the worker's last commit")
    hold.unlink()
    wait_for(lambda: thread_states(worker) <= {"Z"}, "the worker to exit")
    manager.start()
    join(user)
    assert mount.stored("blobs", "log") == b"12"
    manager.stop()


def test_a_failed_service_starts_over_its_dead_mount(manager):
    mount = manager.mount
    put(f"{mount}/keys/log", b"1")
    second = run("env", "FDSTORE=2", "tallyfs", "-f", mount.source, mount, status=1)
    assert "already" in second.err
    worker = mount.worker
    mount.kill()
    wait_for(lambda: thread_states(worker) <= {"Z"}, "the worker to exit")
    for name in STORED:  # as systemd does when it gives up
        os.close(manager.store.pop(name))
    manager.start()
    assert get(f"{mount}/keys/log") == b"1"
    manager.stop()
    assert not mount.is_mounted()


def test_stopping_the_service_unmounts(manager):
    mount = manager.mount
    put(f"{mount}/keys/log", b"1")
    manager.stop()
    assert not manager.store and not mount.is_mounted()
    assert mount.stored("keys", "log") == b"1"
