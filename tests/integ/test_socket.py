# SPDX-License-Identifier: Apache-2.0
"""The local socket: malformed clients, and the rights of users other than root."""
import contextlib
import os
import socket

import pytest
from tallytest import Node, wait_for

GET = b"GET /health HTTP/1.1\r\nHost: t\r\n"
SET = b"POST /db/api/v1/set?key=a HTTP/1.1\r\nHost: t\r\n"
MALFORMED = [
    (b"\0\1\2\3\r\n\r\n", b"400"),
    (b"GET\r\n\r\n", b"400"),
    (GET + b"X: " + b"x" * 100000 + b"\r\n\r\n", b"431"),
    (SET + b"Content-Length: 999999999999\r\n\r\n", b"413"),
    (GET + b"Content-Length: -1\r\n\r\n", b"400"),
]


def send(node, data):
    """Send bytes on a new connection, and return it."""
    s = node.api.connect()
    with contextlib.suppress(ConnectionError):  # it has been refused early
        s.sendall(data)
    return s


def misbehave(node):
    descriptors, slow = node.metric("process_open_fds"), []
    for i in range(100):
        for data, status in MALFORMED:
            with send(node, data) as s:
                assert s.recv(1 << 16).startswith(b"HTTP/1.1 " + status), data[:60]
        with send(node, GET + b"\r\n") as s:
            s.shutdown(socket.SHUT_WR)
            assert s.recv(1 << 16).startswith(b"HTTP/1.1 200")
        send(node, GET[:i % len(GET)]).close()
        send(node, SET + b"Content-Length: 1000\r\n\r\nhalf").close()
        node.api.stream("watch?prefix=none").close()
        slow.append(send(node, GET[:20]))
    node.api.get("/readyz")
    for s in slow:
        s.close()
    wait_for(lambda: node.metric("process_open_fds") <= descriptors, "descriptors to be closed")


def test_malformed_requests_affect_no_other_client_and_leak_nothing(node):
    misbehave(node)
    before = node.metric("process_resident_memory_bytes")
    for _ in range(5):
        misbehave(node)
    if os.environ["enable_sanitizers"] == "no":  # they quarantine freed memory
        assert node.metric("process_resident_memory_bytes") - before <= 8 << 20


# The errors for reading, writing and administration.
ROLES = {
    "none": ("EAUTH", "EAUTH", "EAUTH"),
    "readonly": (None, "EPERM", "EPERM"),
    "readwrite": (None, None, "EPERM"),
    "admin": (None, None, None),
}
RESPONSES = {None: (200, ""), "EAUTH": (401, "TALLY_EAUTH"), "EPERM": (403, "TALLY_EPERM")}


@pytest.mark.root
@pytest.mark.parametrize("role", ROLES)
def test_other_users_have_the_socket_role(sandbox, role):
    node = Node(sandbox, config=f"socket_mode: 0666\nsocket_role: {role}\n").start()
    for directory in sandbox.dir, node.dir:
        directory.chmod(0o755)
    node.tally("set", "there", "1")
    nobody = node.client(uid=65534)
    read, write, administer = ROLES[role]
    for error, *request in ((read, "GET", "get?key=there"), (read, "GET", "/status"),
                            (write, "POST", "set", {"key": "new", "value": "1"}),
                            (administer, "POST", "admin/limits/get", {"tenant": "default"}),
                            (administer, "POST", "backups", {}), (None, "GET", "/health")):
        status, code = RESPONSES[error]
        nobody.expect(status, *request, has=code)
