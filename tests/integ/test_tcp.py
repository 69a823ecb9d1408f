# SPDX-License-Identifier: Apache-2.0
"""HTTP over TCP is off by default. Anonymous clients have the role public_role and the
user nobody, and share the connection limit with the socket."""
import errno
import shutil
import socket
import struct

import pytest
from tallytest import Client, Node, refused, run, tally, wait_for

HEALTH = b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n"
OK = b"HTTP/1.1 200 OK"


def start(sandbox, **config):
    """Return a node, and an anonymous client of its public listener."""
    node = Node(sandbox, config=config or None, socket_only=True)
    node.start("--listen-public", "127.0.0.1:0")
    return node, Client(node.url())


def test_there_is_no_listener_by_default(sandbox):
    node = Node(sandbox, socket_only=True).start()
    assert "listening for HTTP" not in node.log()


def test_anonymous_clients_have_no_role_by_default(sandbox):
    node, anonymous = start(sandbox)
    anonymous.get("/health")
    refused(anonymous.request("GET", "get?key=a"), 401, "tally key create")
    refused(anonymous.request("POST", "set?key=a", {"value": "1"}), 401)
    refused(anonymous.request("GET", "/status"), 401)
    assert "key create" in tally("-u", node.url(), "get", "a", status=1).err


def test_the_public_role_readonly(sandbox):
    node, _ = start(sandbox, public_role="readonly")
    node.tally("set", "a", "1")
    assert node.tally("-u", node.url(), "get", "a").out == "1"
    assert "public_role" in node.tally("-u", node.url(), "set", "a", "2", status=1).err


def test_the_public_role_readwrite(sandbox):
    node, anonymous = start(sandbox, public_role="readwrite")
    node.tally("-u", node.url(), "set", "a", "2")
    assert node.tally("get", "a").out == "2"
    anonymous.post("admin/limits/set", {"tenant": "default", "max_entries": 1}, fails=403)


def test_no_header_makes_an_anonymous_client_root(sandbox):
    node, anonymous = start(sandbox, public_role="readwrite")
    anonymous.post("fs/write?path=mine&mode=replace", "x", X_Tally_Caller="0:0")
    assert node.api.get("fs/stat?path=mine")["uid"] == 65534
    anonymous.post("fs/setattr?path=mine&uid=0", fails=403)


@pytest.mark.parametrize("name", ["Job-Fence", "Key-Holder", "Owner", "User"])
def test_a_header_without_its_prefix_is_not_ignored(api, name):
    result = api.post("set", {"key": "a", "value": "1"}, fails=400, **{f"Tally-{name}": "7"})
    assert "upgrade this client" in result["error"]
    api.get("get?key=a", fails=404)


@pytest.mark.root
@pytest.mark.parametrize("role", ["readwrite", "admin"])
def test_no_entry_of_an_api_key_belongs_to_nobody(sandbox, role):
    def owner(path, space="keys"):
        entry = node.api.get(f"fs/stat?path={path}&space={space}")
        return entry["uid"], entry["gid"]

    node, client = start(sandbox, public_role="readwrite")
    key = node.create_key("--role", role)
    bearer = {"Authorization": f"Bearer {key}"}
    client.post("fs/mkdir?path=unnamed", **bearer)
    client.post("fs/mkdir?path=named&uid=7", X_Tally_Owner="5:6", **bearer)
    client.post("fs/mkdir?path=bad", X_Tally_Owner="5", fails=400, **bearer)
    client.post("fs/mkdir?path=anonymous", X_Tally_Owner="0:0", fails=403)
    assert (owner("unnamed"), owner("named")) == ((0, 0), (7, 6))

    sandbox.dir.chmod(0o755)
    source = sandbox.write("source/f", "x", 0o644)
    tally = [shutil.copy(shutil.which("tally"), sandbox.dir),
             "-u", node.url(), "-k", sandbox.write("key", key, 0o644)]
    for command in [("set", "--perm", "600", "value", "x"), ("mkdir", "dir"),
                    ("blob", "put", "blob", source), ("apply", "--yes", source.parent, "tree")]:
        run(*tally, *command, user=4321, group=4322, extra_groups=[])
    assert {owner("value"), owner("dir"), owner("blob", "blobs"), owner("tree/f")} == {(4321, 4322)}


def test_a_client_skips_an_address_without_a_listener(sandbox):
    node, _ = start(sandbox, public_role="readwrite")
    url, unused = node.url(), f"http://127.0.0.1:{sandbox.free_port()}"
    node.tally("-u", f"{unused},{url.removeprefix('http://')}", "set", "a", "3")
    assert node.tally("-s", f"{sandbox.dir}/none,{url}", "get", "a").out == "3"
    assert node.tally("get", "a", env={"TALLY_URL": url}).out == "3"
    node.tally("-u", unused, "--timeout", "1", "get", "a", status=3)


@pytest.mark.parametrize("address, status, text", [
    ("192.0.2.1:1", 1, "cannot listen on 192.0.2.1:1"),
    ("8080", 2, "HOST:PORT"),
], ids=["foreign", "malformed"])
def test_an_unusable_address_is_reported(sandbox, address, status, text):
    assert text in run("tallyd", "-D", sandbox.dir / "data", "-s", sandbox.dir / "sock",
                       "--listen-public", address, status=status).err


def status_line(s):
    got = b""
    while b"\r\n\r\n" not in got and (piece := s.recv(65536)):
        got += piece
    return got.split(b"\r\n")[0]


def admitted(client, data, shutdown=False):
    """Send bytes on a new connection, and return it with the status line. Retry while
    the daemon still counts earlier connections against max_conns: it then responds
    with 503 or, if it is already refusing others, closes the connection."""
    def attempt():
        s = client.connect()
        try:
            s.sendall(data)
            if shutdown:
                s.shutdown(socket.SHUT_WR)
            if (line := status_line(s)) and not line.startswith(b"HTTP/1.1 503 "):
                return s, line
        except OSError as e:
            assert e.errno in (errno.ECONNRESET, errno.ENOTCONN, errno.EPIPE), e
        return s.close()

    return wait_for(attempt, "a free connection")


def test_a_request_may_arrive_in_pieces_on_a_used_connection(sandbox):
    s, line = admitted(start(sandbox)[1], HEALTH)
    for byte in HEALTH:
        s.sendall(bytes([byte]))
    assert line == status_line(s) == OK


def test_tcp_and_the_socket_share_the_connection_limit(sandbox):
    node, anonymous = start(sandbox, public_role="readwrite", max_conns=2)
    (first, a), (second, b) = admitted(anonymous, HEALTH), admitted(node.api, HEALTH)
    assert a == b == OK
    for client in anonymous, node.api:
        with client.connect() as s:
            assert status_line(s).startswith(b"HTTP/1.1 503 ")
    second.close()
    # Connections that end with an error or are half-closed are released, too.
    assert admitted(anonymous, b"\x16\x03\x01 hello\r\n\r\n")[1].startswith(b"HTTP/1.1 400 ")
    assert admitted(anonymous, HEALTH, shutdown=True)[1] == OK
    first.sendall(HEALTH)
    assert status_line(first) == OK
    first.close()


def test_connections_that_are_reset_before_they_are_accepted_are_released(sandbox):
    node, anonymous = start(sandbox, public_role="readonly", max_conns=2)
    with node.paused():
        for _ in range(20):
            with anonymous.connect() as s:
                s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    node.wait_for_tally("ping")
