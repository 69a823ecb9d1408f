# SPDX-License-Identifier: Apache-2.0
"""Mounts. tests/fs/conftest.py has the fixtures that use them."""
import contextlib
import fcntl
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from urllib.parse import quote

from . import files
from .client import RAW
from .namespace import CLONE_NEWNS, unshare_mounts
from .node import Cluster
from .process import BUILD, SOURCE, Sandbox, run, skip, tail
from .wait import DEADLINE_S, wait_for

NO_FUSE = os.environ.get("no_fuse")  # the reason; see tests/integ/env.sh.in
LINUX = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
CAN_MAP = LINUX >= (6, 6)  # with MAP_SHARED; see doc/SEMANTICS.md
CAN_RESEND = LINUX >= (6, 9)  # the requests that a crashed worker did not answer
CHUNK = 4 << 20
VALUE_MAX = 1020 << 10

# A test that waits for a hung mount cannot handle signals. This script then gets
# the signal for the process group, or the end of its input if pytest is killed.
GUARD = """
trap : HUP INT TERM
read -r _
kill -STOP "$0"
kill -KILL $(cat /proc/"$0"/task/*/children) "$0"
fusermount3 -uzq "$1"
"""


class Mount:
    """A tallyfs on the directory `name` of a sandbox. It can be used as that path.

    node is the daemon, options are those of -o, and wrapper is a command prefix. allow_other
    is omitted unless the user is root. A mount that still runs at the end of its sandbox is
    unmounted, and must exit with status 0.

    It connects to the node's public listener, or to `url`, with an ordinary API key unless the
    options have a keyfile. A `source`, such as node.socket, is used without adding a key."""

    active = []

    def __init__(self, sandbox, node, name, *options, url=None, source=None, wrapper=()):
        self.sandbox, self.node, self.name, self.wrapper = sandbox, node, name, wrapper
        if source or node.socket_only:
            self.source = source or node.socket
        else:
            self.source = url or node.url()
            if not any("keyfile=" in option for option in options):
                options += (f"keyfile={node.key_file()}",)
            if os.geteuid() != 0:
                run("sh", "-c", '. "$0" && own_top_directories',
                    SOURCE / "tests/lib/sh/remote.sh", env={"TALLY_SOCKET": node.socket})
            if node.ca:
                options += (f"ca={node.ca}",)
        self.options = [o for o in options if o != "allow_other" or os.geteuid() == 0]
        self.path = sandbox.dir / name
        self.path.mkdir(exist_ok=True)
        if "allow_other" in self.options:
            sandbox.dir.chmod(0o711)
        self.process = self.guard = None
        self.active.append(self)
        sandbox.callback(self._finish)

    def __str__(self):
        return str(self.path)

    __fspath__ = __str__

    def __repr__(self):
        return f"<mount {self.name}>"

    # --- Starting and stopping

    def launch(self, **options):
        """Start tallyfs without waiting, with the options of Popen."""
        if NO_FUSE:
            skip(NO_FUSE)
        log = self.sandbox.dir / f"{self.name}.fs" / "log"
        log.parent.mkdir(exist_ok=True)
        arguments = [word for option in self.options for word in ("-o", option)]
        with open(log, "ab") as file:
            self.process = subprocess.Popen(
                [*self.wrapper, "tallyfs", "-f", *arguments, self.source, self.path], cwd="/",
                stdin=subprocess.DEVNULL, stdout=file, stderr=file, **options)
        self.guard = subprocess.Popen(["sh", "-c", GUARD, str(self.process.pid), self.path],
                                      cwd="/", stdin=subprocess.PIPE, stderr=subprocess.DEVNULL)
        return self

    def start(self):
        self.launch()
        wait_for(lambda: self.is_mounted() or self.process.poll() is not None, f"{self!r}")
        assert self.process.poll() is None, self.log()
        # Until a request is served, the supervisor may have another child than its worker.
        files.outcome(os.stat, self)
        return self

    def is_mounted(self):
        return f" {self} " in Path("/proc/self/mounts").read_text(errors="replace")

    def wait(self):
        """Wait for tallyfs to exit, and return its status."""
        status = self.process.wait(DEADLINE_S)
        with self.guard:
            self.guard.kill()
        self.process = self.guard = None
        return status

    def stop(self):
        """Unmount. tallyfs must exit with status 0."""
        self.release()
        wait_for(lambda: not run("fusermount3", "-u", self, status=None).status, "the unmount")
        status = self.wait()
        assert status == 0, tail(self.sandbox.dir / f"{self.name}.fs" / "log")

    def kill(self):
        """Kill all processes, as a crash of the host does. The mount point stays."""
        self.process.send_signal(signal.SIGSTOP)
        for pid in self.workers():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.process.kill()
        self.wait()

    def release(self):
        """Leave the mount, and close the descriptors that a test has left open in it."""
        def is_inside(link):
            with contextlib.suppress(FileNotFoundError):
                return f"{os.readlink(f'/proc/self/{link}')}/".startswith(f"{self}/")
            return False

        if is_inside("cwd"):
            os.chdir("/")
        # Keep the numbers in use, since a file object may close its own later.
        with files.opened(os.devnull, os.O_RDONLY) as null:
            for fd in os.listdir("/proc/self/fd"):
                if is_inside(f"fd/{fd}"):
                    os.dup2(null, int(fd), inheritable=False)

    def _finish(self):
        self.active.remove(self)
        try:
            if self.process and not Sandbox.is_interrupted:
                files.kill(*files.children)
                self.stop()
        finally:
            if self.process:
                self.kill()
            if self.is_mounted():
                run("fusermount3", "-uzq", self, status=None)

    # --- The worker, which the supervisor restarts

    def workers(self):
        pid = self.process.pid
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            return [int(p) for p in files.get(f"/proc/{pid}/task/{pid}/children").split()]
        return []

    @property
    def worker(self):
        return wait_for(self.workers, f"a worker of {self!r}")[0]

    @property
    def dropper(self):
        """It is no child of the mount's processes, but has their command line."""
        pids = run("pgrep", "-f", f"tallyfs .*{self}( |$)").out.split()
        return next(int(pid) for pid in pids if files.get(f"/proc/{pid}/comm") == b"page-dropper\n")

    def crash_worker(self):
        """Kill the worker, and wait for its replacement."""
        old = self.worker
        os.kill(old, signal.SIGKILL)
        wait_for(lambda: set(self.workers()) - {old}, "a new worker")

    @contextlib.contextmanager
    def paused(self):
        """Start no process meanwhile: it would wait for the mount to close descriptors."""
        worker = self.worker
        os.kill(worker, signal.SIGSTOP)
        try:
            wait_for(lambda: files.thread_states(worker) == {"T"}, "the worker to stop")
            yield
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.kill(worker, signal.SIGCONT)

    # --- State

    def log(self):
        return (self.sandbox.dir / f"{self.name}.fs" / "log").read_text(errors="replace")

    def wait_for_log(self, pattern):
        return wait_for(lambda: re.search(pattern, self.log()), f"{self!r} to log {pattern}")

    def is_caching(self):
        return re.findall(r"; caching (\w+)", self.log())[-1:] == ["enabled"]

    def wait_until_caching(self):
        wait_for(self.is_caching, f"{self!r} to cache")
        return self

    def node_in_use(self, cluster):
        """Return the node that the mount last failed over to, or its own."""
        sources = re.findall(r"switched to another node source=(\S+)", self.log())
        if not sources:
            return self.node
        return next(node for node in cluster if sources[-1] in (str(node.socket), node.url()))

    def catch_up(self):
        """Take a lock, after which the mount shows all earlier changes."""
        with files.opened(f"{self}/keys/catch_up", files.APPEND) as fd:
            fcntl.flock(fd, fcntl.LOCK_EX)

    # --- The daemon's side. These start no process, and so commit nothing.

    def stored(self, space, name):
        """Return what the daemon has in keys, cache or blobs, or None."""
        route = {"keys": "get", "cache": "cache/get", "blobs": "blob/get"}[space]
        with self.node.client() as client:
            response = client.request("GET", f"{route}?key={quote(name)}", Accept=RAW)
        assert response.status in (200, 404), response
        return response.body if response.status == 200 else None

    def locks(self, name, granted):
        """Return the locks on a key that are granted, or else those that wait."""
        locks = self.node.api.get(f"lock?key={name}")["locks"]
        return [lock for lock in locks if lock["granted"] == granted]

    @contextlib.contextmanager
    def quota_reached(self, limit="bytes_on_disk"):
        """Limit the tenant to the bytes, or the entries, that it has now."""
        def set_limit(value):
            self.node.api.post("admin/limits/set", {"tenant": "default", "limits": {limit: value}})

        set_limit(max(self.node.api.get("limits")["usage"][limit], 1))
        try:
            yield
        finally:
            set_limit(0)


def tls_cluster(sandbox, size=3):
    """Return a Cluster, not yet started, whose public listeners use TLS. `ca` is the certificate."""
    certificate, key = sandbox.certificate("server")
    cluster = Cluster(sandbox, size, config={
        "tls": {"cert": certificate, "key": key, "expiry_warning": 0}})
    for node in cluster:
        node.ca = certificate
    cluster.ca = certificate
    return cluster


def start_remote(sandbox, cluster, name, *options, node=None, prefix=None, owner=None):
    """Mount a tls_cluster() as a host without a node does: with an ordinary API key, which may
    have a prefix and an owner. It begins with `node`, by default a follower, and fails over."""
    node = node or cluster.followers()[0]
    limits = ["--prefix", prefix] * bool(prefix) + ["--owner", owner] * bool(owner)
    key = sandbox.write(f"{name}.key", node.create_key(*limits))
    source = ",".join(each.url() for each in [node, *cluster.others(node)])
    return Mount(sandbox, node, name, "allow_other", f"keyfile={key}", f"ca={cluster.ca}",
                 *options, source=source).start()


def start_remote_tree(sandbox, cluster, name, space, directory, *, has_prefix, has_subdir,
                      node=None, owner=None):
    """Return a remote mount, and the path in it of a directory of the store, which is created.
    That directory may be the key's prefix, and the root of the mount."""
    cluster.leader().api.request("POST", "fs/mkdir", {"space": space, "path": directory})
    mount = start_remote(sandbox, cluster, name, *[f"subdir={space}/{directory}"] * has_subdir,
                         node=node, prefix=f"{directory}/" * has_prefix, owner=owner)
    return mount, mount.path if has_subdir else mount.path / space / directory


def start_proxy(sandbox, node, **settings):
    """Return the URL of a proxy to the node. The settings are described in proxy.py."""
    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    port = sandbox.free_port()
    sandbox.spawn(sys.executable, SOURCE / "tests/lib/proxy.py", f"127.0.0.1:{port}",
                  node.url().removeprefix("http://"), log="proxy", env=settings)
    wait_for(is_listening, "the proxy")
    return f"http://127.0.0.1:{port}"


def allow_mounts_by_users(sandbox):
    """Until the sandbox ends, use a mount namespace whose /dev/fuse has the usual mode."""
    namespace = sandbox.enter_context(files.opened("/proc/self/ns/mnt", os.O_RDONLY))
    if not unshare_mounts():
        skip("cannot create a mount namespace")
    sandbox.callback(os.chdir, os.getcwd())
    sandbox.callback(files.libc_call, "setns", namespace, CLONE_NEWNS)
    run("sh", "-ec", """
        mkdir dev
        mount -t tmpfs none dev
        mknod -m 666 dev/fuse c 10 229
        mount --bind dev/fuse /dev/fuse
        umount dev""", cwd=sandbox.dir)


def isolate_host(sandbox):
    """Give this process its own /etc and /run, and a /dev/fuse that any user can open."""
    if os.environ["sysconfdir"] != "/etc":
        skip("needs a build with --sysconfdir=/etc")
    if not unshare_mounts():
        skip("needs a mount namespace")
    sandbox.callback(os.umask, os.umask(0o022))
    run("sh", "-ec", """mount --make-rprivate /; mount -n -t tmpfs tmpfs /run; cd /run
        mkdir upper work tally; mknod -m 666 fuse c 10 229; mount -n --bind fuse /dev/fuse
        mount -n -t overlay -o lowerdir=/etc,upperdir=upper,workdir=work overlay /etc
        install -d /etc/tally""")
    sandbox.callback(run, "umount", "-nl", "/etc", "/dev/fuse", "/run")


def install_clients(sandbox):
    """Copy the clients to the sandbox, where any user can run them."""
    sandbox.dir.chmod(0o755)
    for name in "tests/bin/tally", "tests/bin/tallyfs", "libtally.so.0.0.0":
        shutil.copy(BUILD / name, sandbox.dir)
    shutil.copytree(SOURCE / "src/python/tallyfs", sandbox.dir / "python/tallyfs")
    shutil.copy(SOURCE / "tests/fs/conf_client.py", sandbox.dir / "python")
    run(sys.executable, "-m", "compileall", sandbox.dir / "python")


def start_confined(sandbox, node, name):
    """Return a mount whose tallyfs can learn nothing about its callers: it runs as nobody, in
    its own PID namespace. This needs allow_mounts_by_users() and the node's public listener."""
    key = sandbox.write(f"{name}.key", node.create_key("--role", "admin"))
    run("mount", "--bind", sandbox.write("fuse.conf", "user_allow_other\n"), "/etc/fuse.conf")
    shutil.copy(shutil.which("tallyfs"), sandbox.dir)  # the build may be private
    user = str(files.NOBODY)
    mount = Mount(sandbox, node, name, "allow_other", f"keyfile={key}", source=node.url(), wrapper=[
        "unshare", "--pid", "--fork", "setpriv", "--reuid", user, "--regid", user, "--clear-groups",
        "env", f"PATH={sandbox.dir}:/usr/bin:/bin"])
    for path in key, mount, sandbox.dir / "fuse.conf":
        os.chown(path, files.NOBODY, -1)
    return mount.start()


@contextlib.contextmanager
def without_waiting():
    """The calls in this block must not wait out the 10 s deadline for an unreachable daemon."""
    began = time.monotonic()
    yield
    assert time.monotonic() - began <= 8
