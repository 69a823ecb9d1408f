# SPDX-License-Identifier: Apache-2.0
# A tenant that sends raw HTTP requests and may leave their responses unread.
# Shared by tenant_limits.py and the benchmark of isolation.
import http.client
import json
import resource
import socket

from sock import RAW, V1, Connection

_, FILES_MAX = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (FILES_MAX, FILES_MAX))


def connect(port):
    s = socket.socket()
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)  # stalls early
    s.settimeout(120)
    s.connect(("127.0.0.1", port))
    return s


def status_of(s):
    """Wait for the status of a response, without consuming it. Return 0 if the
    connection is closed instead."""
    try:
        head = s.recv(12, socket.MSG_PEEK | socket.MSG_WAITALL)
    except ConnectionError:
        return 0
    return int(head[9:] or 0)


def response_of(s):
    r = http.client.HTTPResponse(s)
    r.begin()
    return r.status, r.read()


def administer(path, route, **arguments):
    c = Connection(path)
    status, body, _ = c.ask("POST", route, json.dumps(arguments))
    c.close()
    assert status == 200, body
    return json.loads(body)


class Tenant:
    def __init__(self, path, port, name, role="readwrite", **limits):
        self.name, self.port, self.held = name, port, []
        if name not in (t["name"] for t in administer(path, "admin/tenant/list")["tenants"]):
            administer(path, "admin/tenant/create", tenant=name)
        self.key = administer(path, "admin/api/create", key_name=name,
                              tenant=name, role=role)["key"]
        if limits:
            administer(path, "admin/limits/set", tenant=name, limits=limits)

    def encode(self, method, target, body=b"", length=None, extra=""):
        if isinstance(body, dict):
            body = json.dumps(body).encode()
        elif method != "GET":
            extra += f"Content-Type: {RAW}\r\n"
        return (f"{method} {V1}{target} HTTP/1.1\r\nHost: x\r\n{extra}"
                f"Authorization: Bearer {self.key}\r\n"
                f"Content-Length: {length or len(body)}\r\n\r\n").encode() + body

    def open(self):
        """Return a connection that stays open until release."""
        self.held.append(connect(self.port))
        return self.held[-1]

    def begin(self, *request, **options):
        """Send a request on a connection of its own, and return that."""
        s = self.open()
        try:
            s.sendall(self.encode(*request, **options))
        except ConnectionError:
            pass  # it has been refused early
        return s

    def ask(self, *request, **options):
        with socket.create_connection(("127.0.0.1", self.port), 120) as s:
            try:
                s.sendall(self.encode(*request, **options))
            except ConnectionError:
                pass
            return response_of(s)

    def must(self, *request, **options):
        status, body = self.ask(*request, **options)
        assert status in (200, 202), (self.name, request[:2], status, body)
        return body

    def release(self):
        while self.held:
            self.held.pop().close()
