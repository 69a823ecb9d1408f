# SPDX-License-Identifier: Apache-2.0
"""An open blob stays readable after its chunks would have been collected, and a client that
may not address every chunk retains its rights when it changes to another node."""
import hashlib
import os

from tallytest import FULL, Cluster, Node, wait_for
from tallytest.files import assert_same, cat
from tallytest.mount import CHUNK, Mount


def is_stored(node, content):
    digest = hashlib.blake2b(content, digest_size=32).hexdigest()
    return (node.data / "blobs" / digest[:2] / digest[2:]).exists()


def mount_with_key(sandbox, first, others, name, *options):
    key = sandbox.write(f"{name}.key", first.create_key("--prefix", "app/", *options))
    key.chmod(0o600)
    url = ",".join(node.url() for node in [first, *others])
    return Mount(sandbox, first, name, f"keyfile={key}", url=url).start()


def test_open_blobs_outlive_the_history_the_grace_period_and_the_leader(sandbox):
    cluster = Cluster(sandbox, config={"blobs": {"grace": 8}}).start()
    leader = cluster.leader()
    others = cluster.others(leader)
    mounts = {"root": Mount(sandbox, leader, "root", source=cluster.sockets).start(),
              "key": mount_with_key(sandbox, leader, others, "key", "--role", "readonly")}
    old = {name: os.urandom(1000) for name in [*mounts, "closed"]}
    for name, content in old.items():
        leader.tally("blob", "put", f"app/{name}", "-", input=content)
    fds = {name: os.open(f"{mount}/blobs/app/{name}", os.O_RDONLY)
           for name, mount in mounts.items()}
    for name in old:
        leader.tally("blob", "put", f"app/{name}", "-", input=b"new")
        leader.tally("history", "purge", f"app/{name}", "--yes")
    wait_for(lambda: not any(is_stored(node, old["closed"]) for node in cluster), "the collection")
    leader.kill()
    others[0].wait_for_tally("set", "elected", "1")
    for name, fd in fds.items():
        assert_same(os.read(fd, 2000), old[name])
        os.close(fd)
    if FULL:
        wait_for(lambda: not any(is_stored(others[0], content) for content in old.values()),
                 "the collection of the closed blobs")


def test_a_key_with_a_prefix_continues_its_upload_on_another_node(sandbox):
    cluster = Cluster(sandbox)
    cluster.keep_leader()
    leader = cluster.start().leader()
    first, second = cluster.others(leader)
    mount = mount_with_key(sandbox, first, [second], "key", "--role", "readwrite")
    old, more = os.urandom(CHUNK), os.urandom(4 * CHUNK)
    leader.tally("blob", "put", "app/log", "-", input=old)
    with open(f"{mount}/blobs/app/log", "ab", 0) as log:
        log.write(more)
        wait_for(lambda: is_stored(first, more[:CHUNK]), "the first upload")
        first.kill()
    assert_same(cat(f"{mount}/blobs/app/log"), old + more)


def test_a_failure_to_retain_an_open_blob_is_logged(sandbox):
    node = Node(sandbox, config={"blobs": {"grace": 8}}).start()
    mount = mount_with_key(sandbox, node, [], "key", "--role", "readonly")
    node.tally("blob", "put", "app/file", "-", input=b"content")
    with open(f"{mount}/blobs/app/file", "rb"):
        node.tally("key", "revoke", "all")
        mount.wait_for_log("cannot retain the chunks")
