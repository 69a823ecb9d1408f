# SPDX-License-Identifier: Apache-2.0
"""A full node stops no client that knows another, its alarm leads to free space, and df(1) shows
what a client can write."""
import contextlib
import hashlib
import itertools
import json
import os
import re
import shutil
import threading
import time

import pytest
from lock_clients import Libtally, Login, Python

from tallytest import RAW, Cluster, Node, run, wait_for
from tallytest.conditions import start_s3
from tallytest.files import CREATE, assert_same, get, open_busy, opened, outcome, put
from tallytest.mount import CHUNK, Mount
from tallytest.namespace import unshare_mounts

pytestmark = pytest.mark.root

MIB = 1 << 20
RESERVE = 4 * 8 * MIB + CHUNK  # for blobs
CLIENTS = ["mount", "cli", "python"]
if os.environ.get("enable_sanitizers", "no") == "no":  # or Python cannot load it
    CLIENTS.append("libtally")


def small_disk(sandbox, path, mib=400):
    path.mkdir()
    run("mount", "-t", "tmpfs", "-o", f"size={mib}M,mode=700", "none", path)
    sandbox.callback(run, "umount", "--lazy", path)
    return path


@pytest.fixture(scope="module")
def cluster(module_sandbox):
    if not unshare_mounts():
        pytest.skip("cannot create a mount namespace")
    cluster = Cluster(module_sandbox, env={"TALLY_MIN_FREE_BYTES": "8M"}).keep_leader()
    for node in cluster:
        node.disk = small_disk(module_sandbox, node.dir / "disk")
        node.data = node.disk / "data"
    cluster.start()
    cluster.key = module_sandbox.write("key", cluster[1].create_key())
    return cluster


def df(path):
    """Return the used bytes, the available bytes and the percentage."""
    line = run("df", "-B1", "--output=used,avail,pcent", path).out.splitlines()[1]
    return tuple(int(word.rstrip("%")) for word in line.split())


def free_bytes(node, space):
    return node.api.get("/status").get("space", {}).get(space, {}).get("free", 1)


@contextlib.contextmanager
def filled(*nodes, left=RESERVE - MIB):
    """By default, leave space for keys. The nodes may not have noticed when this yields."""
    def fill(disk):  # this fails if the node takes more than `left` meanwhile
        size = shutil.disk_usage(disk).free - left
        with opened(disk / "filler", os.O_WRONLY | os.O_CREAT) as fd:
            return outcome(os.posix_fallocate, fd, 0, size) is None

    for node in nodes:
        wait_for(lambda: fill(node.disk), "a full disk")
    try:
        yield
    finally:
        for node in nodes:
            (node.disk / "filler").unlink()
        for node in nodes:
            wait_for(lambda: free_bytes(node, "blobs"), "free space")


def addresses(cluster, first):
    """URLs would be tried in a random order."""
    return ",".join(str(node.socket) for node in [first, *cluster.others(first)])


def mount_all(sandbox, cluster, first):
    return Mount(sandbox, first, "mount", f"keyfile={cluster.key}",
                 source=addresses(cluster, first)).start()


@contextlib.contextmanager
def writer(client, sandbox, cluster, first):
    """Yield a function that stores a text under a name, for a client that begins with `first`."""
    login = Login(addresses(cluster, first), str(cluster.key), None)
    if client == "mount":
        mount = mount_all(sandbox, cluster, first)
        yield lambda name, text: put(f"{mount}{name}", text.encode())
    elif client == "cli":
        yield lambda name, text: run("tally", "-s", login.nodes, "-k", cluster.key, "set", name, "-",
                                     input=text)
    else:
        with {"python": Python, "libtally": Libtally}[client].open(login) as library:
            yield library.write


def stored(node, name):
    space, key = name[1:].split("/")
    route = "blob/get" if space == "blobs" else "get"
    return node.api.expect(200, "GET", f"{route}?key={key}&consistency=linearizable", Accept=RAW).text


def random_text(size):
    return os.urandom(size // 2).hex()


# --- Failover


@pytest.mark.parametrize("size", [10, 3 * CHUNK])
@pytest.mark.parametrize("client", CLIENTS)
def test_a_client_leaves_a_node_without_space_for_blobs(sandbox, cluster, client, size):
    full, text = cluster.followers()[0], random_text(size)
    with writer(client, sandbox, cluster, full) as write, filled(full):
        write("/blobs/new", text)
        assert all(stored(node, "/blobs/new") == text for node in cluster)


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_a_full_data_disk_stops_no_client(sandbox, cluster, role):
    full = cluster.leader() if role == "leader" else cluster.followers()[0]
    with contextlib.ExitStack() as stack:
        writers = [stack.enter_context(writer(client, sandbox, cluster, full)) for client in CLIENTS]
        stack.enter_context(filled(full, left=MIB))

        def write_all():
            """Continue until the cluster has adapted, and once more."""
            has_adapted = ("disk_full" in full.api.get("/status")["alarms"] and
                           cluster.leader() != full)
            for write in writers:
                write("/keys/new", text := random_text(10))
                assert stored(full, "/keys/new") == text
            return has_adapted

        wait_for(write_all)
        for write in writers:
            write("/blobs/new", text := random_text(10))
            assert stored(full, "/blobs/new") == text


def test_lines_outlast_full_disks(sandbox, cluster):
    """A shell checks each write(2), and nothing else."""
    mount = mount_all(sandbox, cluster, cluster.leader())

    def is_refused_at_close():
        """The line is stored in time if the machine is too slow to pause the mount."""
        fd = open_busy(f"{mount}/blobs/lines", CREATE, b"first\n")
        os.write(fd, b"second\n")
        with contextlib.ExitStack() as stack:
            with mount.paused():
                stack.enter_context(filled(*cluster))
            return outcome(os.close, fd) == "ENOSPC"

    wait_for(is_refused_at_close, "a buffered line")
    wait_for(lambda: stored(cluster.leader(), "/blobs/lines") == "first\nsecond\n", "the line")


def test_an_upload_continues_on_another_node(sandbox, cluster):
    full, data = cluster.followers()[0], os.urandom(6 * CHUNK)
    mount, before = mount_all(sandbox, cluster, full), shutil.disk_usage(full.disk).used
    with opened(f"{mount}/blobs/upload", CREATE) as fd:
        os.write(fd, data[:3 * CHUNK])
        wait_for(lambda: shutil.disk_usage(full.disk).used >= before + 2 * CHUNK, "the first chunks")
        with filled(full):
            os.write(fd, data[3 * CHUNK:])
            os.fsync(fd)
    assert cluster.leader().api.expect(200, "GET", "blob/get?key=upload", Accept=RAW).body == data


@pytest.mark.parametrize("left", [RESERVE - MIB, MIB], ids=["for blobs", "for anything"])
@pytest.mark.parametrize("source", ["history", "backup", "file"])
def test_an_undo_leaves_a_node_without_space(sandbox, cluster, source, left):
    full, other = cluster.followers()
    old, name = random_text(1000), f"/blobs/{source}{left}"
    with filled(full, left=left):
        wait_for(lambda: not free_bytes(full, "blobs"), "a full node")
        other.tally("set", name, old)
        if source != "history":
            other.tally("backup", "create", label := f"{source}{left}")
        other.tally("set", name, "new")
        undo = ["revert", other.api.get("/status")["revision"], "--yes"]
        if source != "history":
            other.tally("history", "purge", label, "--yes")
            undo = ["restore", label, name, "--yes"]
        if source == "file":
            other.tally("backup", "download", label, sandbox.dir / "file.tar")
            undo = ["restore", "--from", sandbox.dir / "file.tar", name, "--yes"]
        refusal = run("tally", "-s", full.socket, *undo, status=1).err
        assert ("disk for blobs is full" if left > MIB or source == "history" else "space") in refusal
        run("tally", "-s", addresses(cluster, full), *undo)
        assert stored(other, name) == old


@pytest.mark.parametrize("client", ["mount", "cli"])
def test_a_backup_leaves_a_full_node(sandbox, cluster, client):
    full = cluster.followers()[0]
    mount = Mount(sandbox, full, "mount", source=addresses(cluster, full)).start()
    with filled(full, left=MIB):
        wait_for(lambda: not free_bytes(full, "blobs"), "a full node")
        if client == "mount":
            put(mount.path / "backups/new", b"nightly\n")
        else:
            run("tally", "-s", addresses(cluster, full), "backup", "create")


@pytest.mark.parametrize("failover, status", [("refuse", 503), ("serve", 503), (None, 507)])
def test_only_a_client_with_other_nodes_is_sent_on(cluster, failover, status):
    """Even if they have all refused, as they do during an election or a collection."""
    full, headers = cluster.followers()[0], {"X_Tally_Failover": failover} if failover else {}
    with filled(full):
        full.api.expect(status, "POST", "blob/set?key=sent", b"x", Content_Type=RAW, **headers)


@pytest.mark.parametrize("count", [2, 3])
def test_without_a_majority_the_error_is_prompt(sandbox, cluster, count):
    with contextlib.ExitStack() as stack:
        writers = [stack.enter_context(writer(client, sandbox, cluster, cluster[1]))
                   for client in CLIENTS]
        mount = sandbox.dir / "mount"
        put(mount / "blobs/log", b"old\n")
        stack.enter_context(filled(*cluster.nodes[:count]))
        began = time.monotonic()
        for write in writers:
            with pytest.raises(Exception, match="No space left on device|disk for blobs is full"):
                write("/blobs/refused", random_text(10))
        assert "No space left" in run("bash", "-c", f"echo x >>{mount}/blobs/log", status=1).err
        assert time.monotonic() - began < 8
        assert get(mount / "blobs/log") == b"old\n"


# --- Freeing a disk


def advice(node):
    return next((alarm["message"] for alarm in node.api.get("/status")["alarm_details"]
                 if alarm["kind"] == "blob_disk_full" and alarm["name"] == node.name), "")


@pytest.mark.usefixtures("cluster")  # for its mount namespace
def test_following_the_alarm_frees_every_node(sandbox):
    """Meanwhile the archive fails, a removed blob is open, and old chunks are committed again."""
    def commit_again():
        with cluster[2].remote_client() as client:
            for n, data in enumerate(small):
                client.request("POST", f"blob/commit?key=again/{n}&size={len(data)}",
                               hashlib.blake2b(data, digest_size=32).digest())
                if is_collected.wait(0.1):
                    break

    cluster = Cluster(sandbox, env={"TALLY_MIN_FREE_BYTES": "8M", "TALLY_ARCHIVE_ENABLED": "yes",
                                    "TALLY_BACKUP_DIR": sandbox.dir / "backups"})
    for node in cluster.keep_leader().name_members():
        node.env["TALLY_BLOBS_DIR"] = node.volume = small_disk(sandbox, node.dir / "volume", 100)
    cluster.start()
    node, mount = cluster[1], Mount(sandbox, cluster[3], "mount").start()
    dumps = mount.path / "blobs/dumps"
    dumps.mkdir()
    put(dumps / "open", kept := os.urandom(2 * CHUNK))
    small = [os.urandom(1000) for _ in range(200)]
    for n, data in enumerate(small):
        node.api.expect(200, "PUT", f"blob/set?key=dumps/small{n}", data)
    node.wait_for_tally("backup", "status", "--archive")
    run("mount", "--bind", "-o", "ro", *[sandbox.dir / "backups"] * 2)
    sandbox.callback(run, "umount", "--lazy", sandbox.dir / "backups")
    assert any(node.api.request("PUT", f"blob/set?key=dumps/{n}", os.urandom(CHUNK)).status == 507
               for n in range(25))
    with opened(dumps / "open", os.O_RDONLY) as fd:
        wait_for(lambda: advice(node).endswith("delete blobs"))
        node.tally("delete", "-r", "/blobs/dumps/", "--yes")
        wait_for(lambda: "current blobs take 0 B" in advice(node))
        assert "history purge PATH`" in advice(node)
        node.tally("history", "purge", "dumps", "--yes")
        wait_for(lambda: advice(node).endswith("; run `tally gc`"))
        is_collected = threading.Event()
        (racer := threading.Thread(target=commit_again)).start()
        try:
            node.tally("gc")
            wait_for(lambda: all(shutil.disk_usage(each.volume).used < 3 * CHUNK for each in cluster))
        finally:
            is_collected.set()
            racer.join()
        assert_same(os.pread(fd, 3 * CHUNK, 0), kept)
    wait_for(lambda: not advice(node))
    put(mount.path / "blobs/new", os.urandom(5 * CHUNK))
    names = os.listdir(mount.path / "blobs/again")
    assert names and all(get(mount.path / "blobs/again" / n) == small[int(n)] for n in names)
    assert "see `tally status`" in node.tally("gc", status=1).err  # the archive needs them again


@pytest.mark.usefixtures("cluster")  # for its mount namespace
@pytest.mark.parametrize("deleted", ["all", "last"])
def test_following_the_alarm_spares_the_archive_if_there_is_space(sandbox, deleted):
    """As packaged, it is on the data disk. The last dump fits there once, but not twice."""
    def archive():
        return json.loads(node.tally("--json", "archive", "status", status=None).out)

    def wait_until_archived():
        revision = node.api.get("/status")["revision"]
        wait_for(lambda: archive()["state"] == "ok" and archive()["archived_revision"] >= revision,
                 "the archive")

    disk = small_disk(sandbox, sandbox.dir / "disk", 500)
    node = Node(sandbox, env={"TALLY_ARCHIVE_ENABLED": "yes", "TALLY_BACKUP_DIR": disk / "backups",
                              "TALLY_MIN_FREE_BYTES": "16M"})
    node.disk, node.data, last = disk, disk / "data", os.urandom(12 * CHUNK)
    node.start().api.expect(200, "PUT", "blob/set?key=dumps/first", os.urandom(30 * CHUNK))
    wait_until_archived()
    run("fallocate", "-l", shutil.disk_usage(disk).free - 70 * MIB - len(last), disk / "filler")
    revision = node.api.expect(200, "PUT", "blob/set?key=dumps/last/a", last).json["revision"]
    wait_for(lambda: archive().get("error"), "a failing archive")
    node.tally("set", "key", "is still written")
    path = "dumps" if deleted == "all" else "dumps/last"
    node.tally("delete", "-r", f"/blobs/{path}", "--yes")
    node.tally("history", "purge", path, "--yes")
    node.tally("gc")
    wait_for(lambda: not advice(node), "free space")
    wait_until_archived()
    # If only the last dump is deleted, the full disk takes precedence. Even so, the archive can
    # copy the dump's last chunks into the space of its first ones, if it overtakes the collection.
    holes = node.metric("tally_archive_gaps_total")
    assert holes == 0 or deleted == "last"
    restore = run("tally", "restore", "--from", disk / "backups", revision,
                  "-D", sandbox.dir / "restored", status=None)
    assert (restore.status == 0) == (holes == 0), restore.err


@pytest.mark.usefixtures("cluster")  # for its mount namespace
def test_following_the_alarm_frees_what_the_archive_holds(sandbox):
    node = Node(sandbox, env={"TALLY_ARCHIVE_ENABLED": "yes", "TALLY_MIN_FREE_BYTES": "8M"})
    node.options += ["--name", node.name]
    node.disk = small_disk(sandbox, sandbox.dir / "disk")
    node.data = node.disk / "data"
    node.start().tally("history", "exclude", "dump", "--yes")
    node.api.expect(200, "PUT", "blob/set?key=dump", os.urandom(10 * CHUNK))
    node.tally("delete", "/blobs/dump")
    wait_for(lambda: json.loads(node.tally("--json", "archive", "status").out).get(
        "archived_revision") == node.api.get("/status")["revision"], "the archive")
    node.stop()
    node.env["TALLY_BLOBS_GRACE"] = "1"
    node.start()
    wait_for(lambda: node.metric("tally_blob_collected_total") == 10, "the collection")
    with filled(node):
        wait_for(lambda: advice(node).endswith("`tally config archive.max_bytes SIZE`"))
        node.tally("config", "archive.max_bytes", "1M")
        wait_for(lambda: free_bytes(node, "blobs") > 8 * CHUNK, "a shorter archive")


@pytest.mark.parametrize("rows", ["id = 1", "true"])
def test_a_database_is_rolled_back_on_a_full_disk(sandbox, cluster, rows):
    directory = mount_all(sandbox, cluster, cluster[1]).path / "blobs"
    run("sqlite3", sandbox.dir / "db", "CREATE TABLE t(id INTEGER PRIMARY KEY, v);"
        "INSERT INTO t SELECT value, randomblob(200) FROM generate_series(1, 25000)",
        f".shell cp {sandbox.dir}/db {directory}", "PRAGMA synchronous=OFF; BEGIN;"
        f"UPDATE t SET v = randomblob(200) WHERE {rows}",
        f".shell cp {sandbox.dir}/db {sandbox.dir}/db-journal {directory}")
    with filled(*cluster):
        assert run("sqlite3", directory / "db", "PRAGMA integrity_check").out == "ok\n"
    assert not (directory / "db-journal").exists()
    assert_same(get(directory / "db"), get(sandbox.dir / "db"))


def test_a_collection_counts_what_it_removes_beside_a_writer(sandbox, cluster):
    def write():
        for n in itertools.count():
            # Unlike a bare request, a client repeats an upload that `tally gc` has overtaken.
            node.tally("set", f"/blobs/busy/{n}", "-", input=random_text(10000))
            if is_collected.wait(0.1):
                break

    (full, node), is_collected = cluster.followers(), threading.Event()
    node.tally("history", "exclude", "counted", "--yes")
    node.api.expect(200, "PUT", "blob/set?key=counted", os.urandom(CHUNK))
    node.tally("delete", "/blobs/counted")
    with filled(full):
        (writer := threading.Thread(target=write)).start()
        try:
            found = wait_for(lambda: re.search(r"(\d+) bytes\) here", node.tally("gc").out))
            assert int(found[1]) >= CHUNK
        finally:
            is_collected.set()
            writer.join()


def test_a_collection_needs_no_alarm(sandbox, cluster):
    disk = small_disk(sandbox, sandbox.dir / "disk", 60)
    node = Node(sandbox, env={"TALLY_MIN_FREE_BYTES": "8M", "TALLY_BLOBS_DIR": disk}).start()
    node.tally("set", "/blobs/dump", "-", input=random_text(10 * CHUNK), status=1)
    node.tally("gc")
    node.tally("set", "/blobs/dump", "-", input=random_text(4 * CHUNK))


# --- df


def is_near(figure, expected):
    return abs(figure - expected) <= MIB


def test_df_shows_what_a_majority_can_take(sandbox, cluster):
    first, second, third = cluster
    everywhere = mount_all(sandbox, cluster, first)
    only_first = Mount(sandbox, first, "single").start()
    with filled(first), filled(second, left=RESERVE + 20 * MIB):
        wait_for(lambda: is_near(df(f"{everywhere}/blobs")[1], 20 * MIB))
        wait_for(lambda: df(f"{only_first}/blobs")[1:] == (0, 100))
        assert df(only_first)[1:] == (0, 100)
        assert df(f"{only_first}/keys")[1] > MIB


def test_df_shows_an_empty_namespace_on_its_own_full_volume_as_full(sandbox, cluster):
    disk = small_disk(sandbox, sandbox.dir / "disk")
    node = Node(sandbox, env={"TALLY_MIN_FREE_BYTES": "8M", "TALLY_BLOBS_DIR": disk}).start()
    node.disk, mount = disk, Mount(sandbox, node, "mount").start()
    assert is_near(df(f"{mount}/blobs")[1], 400 * MIB - RESERVE)
    with filled(node):
        wait_for(lambda: df(f"{mount}/blobs")[1:] == (0, 100))
        assert [df(f"{mount}/{name}")[2] for name in ("", "ctl")] == [100, 100]
        assert df(f"{mount}/keys")[2] < 10


def test_df_shows_the_rest_of_the_store(sandbox):
    node = Node(sandbox, env={"TALLY_MAX_STORE_BYTES": "4M"}).start()
    for n in range(3):
        node.tally("set", f"key{n}", "-", input="x" * 1000000)
    mount = Mount(sandbox, node, "mount").start()
    wait_for(lambda: 70 <= df(mount)[2] <= 75)
    assert df(mount)[1] == df(f"{mount}/keys")[1] == df(f"{mount}/cache")[1]
    assert df(f"{mount}/blobs")[1] > 4 * MIB


@pytest.mark.parametrize("client", ["readwrite", "readonly", "socket", "subdir"])
def test_df_shows_the_rest_of_a_quota(sandbox, shared_node, client):
    node, tenant = shared_node, f"tenant-{client}"
    node.tally("tenant", "create", tenant)
    node.api.post("admin/limits/set", {"tenant": tenant, "limits": {
        "bytes_on_disk": 50 * MIB, "bytes_in_memory": 5 * MIB, "entries": 100}})
    node.tally("-t", tenant, "set", "/blobs/dir/a", "-", input="x" * 10 * MIB, on_socket=True)
    if client == "socket":
        mount = Mount(sandbox, node, "mount", f"tenant={tenant}", source=node.socket)
    else:
        key = node.create_key("-t", tenant, "--role", client.replace("subdir", "readwrite"))
        mount = Mount(sandbox, node, "mount", f"keyfile={sandbox.write('key', key)}",
                      *["subdir=blobs/dir"] * (client == "subdir"))
    mount.start()
    wait_for(lambda: df(mount)[0] >= 10 * MIB)
    rows = {"": (10, 40)}
    if client != "subdir":
        rows.update(keys=(10, 40), blobs=(10, 40), cache=(0, 5))
    for name, expected in rows.items():
        assert tuple(round(n / MIB) for n in df(f"{mount}/{name}")[:2]) == expected, name
    assert (os.statvfs(mount).f_files, os.statvfs(mount).f_ffree) == (100, 99)


def test_the_first_df_after_a_pause_is_current_and_none_hangs(sandbox, node):
    mount = Mount(sandbox, node, "mount").start()
    before, polled = df(f"{mount}/blobs")[0], time.monotonic()
    node.tally("set", "/blobs/dump", "-", input=random_text(2 * CHUNK))
    wait_for(lambda: node.metric("tally_blob_bytes") >= 2 * CHUNK and time.monotonic() > polled + 1.1)
    used, polled = df(f"{mount}/blobs")[0], time.monotonic()
    assert used >= before + 2 * CHUNK
    with node.paused():
        wait_for(lambda: time.monotonic() > polled + 1.1)
        began = time.monotonic()
        for _ in range(10):  # only the first may wait
            assert df(f"{mount}/blobs")[0] == used
        assert time.monotonic() - began < 5


def test_the_disk_does_not_limit_a_bucket(sandbox):
    node = Node(sandbox, env={"TALLY_BLOBS_BACKEND": "s3", "TALLY_BLOBS_S3": "s3://tally/blobs",
                              **start_s3(sandbox)}).start()
    mount = Mount(sandbox, node, "mount").start()
    wait_for(lambda: df(f"{mount}/blobs")[1] == 1 << 50)
