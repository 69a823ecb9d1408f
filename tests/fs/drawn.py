# SPDX-License-Identifier: Apache-2.0
"""What test_model.py and test_lock_workload.py draw alike: nodes, mounts, and calls on a file."""
import fcntl
import hashlib
import os
import shutil
import struct

from tallytest import run
from tallytest.conditions import contents, draw_size, node_environment
from tallytest.mount import VALUE_MAX, Mount, allow_mounts_by_users, tls_cluster

USER = 1  # fusermount3 needs a user with a name
TENANT, NEIGHBOUR = "shop", "bank"


def new_cluster(sandbox, size, store, forced_waits):
    """Return a Cluster that is not yet started. Like the packaged one, it has an archive."""
    if os.geteuid() == 0:
        allow_mounts_by_users(sandbox)
        run("mount", "--bind", sandbox.write("fuse.conf", "user_allow_other\n", 0o644),
            "/etc/fuse.conf")
        shutil.copy(shutil.which("tallyfs"), sandbox.dir)  # the build may be private
    cluster, env = tls_cluster(sandbox, size), node_environment(sandbox, store, forced_waits)
    for node in cluster:
        node.dir.chmod(0o711)
        node.env |= {**env, "TALLY_SOCKET_MODE": "0666", "TALLY_ARCHIVE_ENABLED": "yes",
                     "TALLY_BACKUP_DIR": sandbox.dir / "backups"}
    return cluster


def start_mount(cluster, node, name, client, *options, tenant="default", prefix=None):
    """Mount a node as one of conditions.CLIENTS. With a key, the mount fails over."""
    sandbox, source = cluster.sandbox, node.socket
    wrapper = ["env", f"TEST_FORCED_WAITS={node.env['TEST_FORCED_WAITS']}"]
    if client in ("root", "user"):
        options += (f"tenant={tenant}",) * (tenant != "default")
    else:
        limits = ["--prefix", prefix] * bool(prefix) + ["--owner", USER] * (client == "owner")
        key = node.tally("-t", tenant, "--json", "key", "create", name, *limits).json["key"]
        options += f"keyfile={sandbox.write(f'{name}.key', key)}", f"ca={cluster.ca}"
        source = ",".join(each.url() for each in [node, *cluster.others(node)])
    if client == "user":
        wrapper += ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups",
                    "env", f"PATH={sandbox.dir}:/usr/bin:/bin"]
    mount = Mount(sandbox, node, name, "allow_other", *options, source=source, wrapper=wrapper)
    if client == "user":
        os.chown(mount, USER, -1)
    return mount.start()


def brief(result):
    if isinstance(result, bytes):
        return f"{len(result)} bytes, {hashlib.md5(result).hexdigest()}"
    return result


def can_read(flags):
    return flags & os.O_ACCMODE != os.O_WRONLY


def can_write(flags):
    return flags & os.O_ACCMODE != os.O_RDONLY


def range_lock(fd, operation):
    """Like flock(), with a lock of fcntl(2) that belongs to the descriptor."""
    kind = {fcntl.LOCK_SH: fcntl.F_RDLCK, fcntl.LOCK_EX: fcntl.F_WRLCK,
            fcntl.LOCK_UN: fcntl.F_UNLCK}[operation]
    fcntl.fcntl(fd, fcntl.F_OFD_SETLKW, struct.pack("hhqqi4x", kind, os.SEEK_SET, 0, 0, 0))


def send(fd, count, offset):
    """Like pread(), with sendfile(2). That relies on the kernel's size without requesting it."""
    with open(os.memfd_create("copy"), "rb") as copy:
        return os.pread(copy.fileno(), os.sendfile(copy.fileno(), fd, offset, count), 0)


def draw_call(rng, space, mark, local):
    """Return the name of a valid call, and a function that makes it on a descriptor. `local` is
    that descriptor's twin in a local directory."""
    flags, end = fcntl.fcntl(local, fcntl.F_GETFL), os.fstat(local).st_size
    position, count = os.lseek(local, 0, os.SEEK_CUR), draw_size(rng, space)
    offset = rng.choice((0, draw_size(rng, space), rng.randint(0, end), max(end - 100, 0)))

    def data(at):
        return contents(rng, mark, count if space == "blobs" else min(count, VALUE_MAX - at))

    calls = [("fstat", lambda fd: os.fstat(fd).st_size, 2),
             ("seek to the end", lambda fd: os.lseek(fd, 0, os.SEEK_END), 4),
             (f"seek to {offset}", lambda fd: os.lseek(fd, offset, os.SEEK_SET), 1),
             ("fsync", os.fsync, 1)]
    if can_read(flags):
        calls += [(f"pread {count} at {offset}", lambda fd: os.pread(fd, count, offset), 3),
                  (f"sendfile {count} at {offset}", lambda fd: send(fd, count, offset), 2)]
    # The position after an append depends on the kernel's size; see SEMANTICS.md.
    if can_read(flags) and not flags & os.O_APPEND:
        calls += [(f"read {count} at {position}", lambda fd: os.read(fd, count), 2)]
    if can_write(flags):
        body = data(end if flags & os.O_APPEND else max(position, offset))
        calls += [(f"write {len(body)}", lambda fd: os.write(fd, body), 3),
                  (f"pwrite {len(body)} at {offset}", lambda fd: os.pwrite(fd, body, offset), 3),
                  (f"ftruncate to {offset}", lambda fd: os.ftruncate(fd, offset), 1.5)]
    return rng.choices(calls, [weight for *_, weight in calls])[0][:2]
