# SPDX-License-Identifier: Apache-2.0
"""The host's mounts, which a lock brings up to date; src/client/mount_sync.c has the reasons."""
from __future__ import annotations

import contextlib
import errno
import os
import re
import sys
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

_TABLE = "/proc/self/mountinfo"
_CLUSTER, _BARRIER = "system.tally.cluster", "system.tally.barrier"
_PAUSE_S = 0.05
IDENTIFY_S = 1.0  # for each attempt to learn a cluster
_DEAD = {errno.ENOTCONN, errno.ECONNABORTED}
# A job could not read through such a mount point either.
_UNUSABLE = _DEAD | {errno.EACCES, errno.ENXIO, errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG,
                     errno.EOPNOTSUPP}
# By device or source. A thread that waits for a hung mount cannot be ended, so later queries wait
# for it instead of adding more. None of them is alive in a forked child.
_abandoned: dict[str, threading.Thread] = {}


class Mount(NamedTuple):
    device: str
    path: str
    source: str
    is_roots: bool


class MountError(Exception):
    """A mount of the cluster has failed. The message names it."""


class _Reply(NamedTuple):
    text: str = ""
    error: int = 0


def table() -> list[Mount]:
    """Return the TallyFS mounts in the kernel's table."""
    def decode(field: bytes) -> str:
        return os.fsdecode(re.sub(rb"\\([0-3][0-7]{2})", lambda m: bytes([int(m[1], 8)]), field))

    mounts = []
    with contextlib.suppress(FileNotFoundError, PermissionError), open(_TABLE, "rb") as lines:
        for line in lines:
            before, is_ours, after = line.partition(b" - fuse.tallyfs ")
            if is_ours:
                own, common = before.split(b" "), after.split(b" ")
                mounts.append(Mount(decode(own[2]), decode(own[4]), decode(common[0]),
                                    b",user_id=0," in common[-1]))
    return mounts


def _attribute(path: str, name: str) -> str:
    if name == _BARRIER:
        with contextlib.suppress(NotADirectoryError):  # a bind mount of a file
            os.close(os.open(f"{path}/.", os.O_PATH))
    # FUSE does not protect us from another user's private mount in getxattr(2).
    if os.statvfs(path).f_namemax == 0:
        raise OSError(errno.EACCES, "another user's mount")
    return os.fsdecode(os.getxattr(path, name))


def _join(thread: threading.Thread, deadline: float) -> bool:
    thread.join(min(deadline - time.monotonic(), threading.TIMEOUT_MAX))
    return not thread.is_alive()


def _query(server: str, function: Callable[[], str], timeout: float) -> _Reply:
    """Call a function in a thread that can be abandoned."""
    def run() -> None:
        try:
            replies.append(_Reply(function()))
        except OSError as cause:
            replies.append(_Reply(error=cause.errno or errno.EIO))

    if sys.is_finalizing():  # a thread would never start
        return _Reply(error=errno.ECANCELED)
    replies: list[_Reply] = []
    deadline = time.monotonic() + max(timeout, _PAUSE_S)
    thread = threading.Thread(target=run, name="tallyfs mount", daemon=True)
    if server not in _abandoned or _join(_abandoned[server], deadline):
        try:
            thread.start()
            _join(thread, deadline)
        except RuntimeError:  # it cannot be started
            return _Reply(error=errno.ENOMEM)
        finally:
            if thread.is_alive():
                _abandoned[server] = thread
    return replies[0] if replies else _Reply(error=errno.ETIMEDOUT)


def _read(mount: Mount, name: str, timeout: float) -> _Reply:
    return _query(mount.device, lambda: _attribute(mount.path, name), timeout)


def _identify(mount: Mount, cluster_of: Callable[[str], str]) -> _Reply:
    """One that is hung, or has not connected yet, is judged by its source."""
    reply = _read(mount, _CLUSTER, IDENTIFY_S)
    if reply.text or reply.error in _UNUSABLE:
        return reply
    reply = _query(mount.source, lambda: cluster_of(mount.source), IDENTIFY_S)
    return reply if reply.text else _read(mount, _CLUSTER, IDENTIFY_S)


class Sync:
    """The mounts of one lock. timeout applies to each of them."""

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._synced: list[Mount] = []

    def _pass_barrier(self, mount: Mount) -> int:
        """A mount fails promptly until it has noticed the end of an outage, so this tries again."""
        deadline, pause = time.monotonic() + self._timeout, _PAUSE_S
        while True:
            error = _read(mount, _BARRIER, deadline - time.monotonic()).error
            left = deadline - time.monotonic()
            if error != errno.EAGAIN or left <= 0:
                return error
            time.sleep(min(pause, left))
            pause = min(2 * pause, 1)

    def catch_up(self, cluster: str, cluster_of: Callable[[str], str]) -> None:
        """Pass the barrier of each usable mount of a cluster, or raise MountError. cluster_of
        returns the ID of the cluster at a mount's source, or ""."""
        devices = set()
        for mount in table():
            if mount.device in devices:
                continue
            owner, error = _identify(mount, cluster_of)
            if not error and owner in ("", cluster):  # one that has never connected may be ours
                error = self._pass_barrier(mount)
                if not error and not owner:
                    owner = _read(mount, _CLUSTER, IDENTIFY_S).text
            if error in _UNUSABLE:  # perhaps only by this path
                continue
            devices.add(mount.device)
            if error == errno.ENOMEM or (error and owner == cluster):
                raise MountError(
                    f"the lock was released, because the mount {mount.path} cannot catch up with "
                    f"the cluster ({os.strerror(error)}); check it and its node, or unmount it")
            if not error and owner in ("", cluster):
                self._synced.append(mount)

    def wait_for_closes(self) -> str:
        """Wait until those mounts have stored the files that were left empty, which they do before
        any later request. Return a message if one has failed."""
        message = ""
        for mount in self._synced:
            error = _read(mount, _CLUSTER, self._timeout).error
            if error and error not in _UNUSABLE - _DEAD:
                message = (f"the mount {mount.path} may not have stored the last changes under "
                           f"the lock: {os.strerror(error)}")
        return message
