# SPDX-License-Identifier: Apache-2.0
"""A client that leaves requests unfinished and responses unread, to occupy resources."""
import contextlib
import http.client
import socket

from .client import RAW, Client, Response


def status_of(sock):
    """Wait for the status of a response, without consuming it. Return 0 if the
    connection is closed instead."""
    try:
        head = sock.recv(12, socket.MSG_PEEK | socket.MSG_WAITALL)
    except ConnectionError:
        return 0
    return int(head[9:] or 0)


def response_of(sock):
    """Read a Response from a socket."""
    response = http.client.HTTPResponse(sock)
    response.begin()
    return Response(response)


class SlowClient(Client):
    """Uses a new connection for each request, and sends bytes as a raw body."""

    def __init__(self, address, **options):
        super().__init__(address, **options)
        self.held = []

    @classmethod
    def for_tenant(cls, admin, address, name, role="readwrite", **limits):
        """Return a client with a new API key. The Client `admin` creates the tenant."""
        if name not in (t["name"] for t in admin.post("admin/tenant/list", {})["tenants"]):
            admin.post("admin/tenant/create", {"tenant": name})
        if limits:
            admin.post("admin/limits/set", {"tenant": name, "limits": limits})
        key = admin.post("admin/api/create", {"key_name": name, "tenant": name, "role": role})
        return cls(address, key=key["key"])

    def encode(self, method, target, body=b"", **headers):
        if method != "GET" and not isinstance(body, dict):
            headers = {"Content_Type": RAW, **headers}
        return super().encode(method, target, body, **headers)

    def open(self):
        """Return a connection that stalls early, and stays open until release()."""
        self.held.append(self.connect(receive_buffer=4096))
        return self.held[-1]

    def _send(self, sock, *request, **headers):
        with contextlib.suppress(ConnectionError):  # it has been refused early
            sock.sendall(self.encode(*request, **headers))
        return sock

    def begin(self, *request, **headers):
        """Send a request on a connection from open(), and return that."""
        return self._send(self.open(), *request, **headers)

    def request(self, method, target, body=None, **headers):
        with self.connect() as sock:
            response = response_of(self._send(sock, method, target, b"" if body is None else body, **headers))
        response.request = f"{method} {target}"
        return response

    def must(self, *request, **headers):
        """Return the Response, which must report success."""
        response = self.request(*request, **headers)
        assert response.status in (200, 202), response
        return response

    def release(self):
        while self.held:
            self.held.pop().close()
