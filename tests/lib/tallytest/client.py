# SPDX-License-Identifier: Apache-2.0
"""An HTTP client for the daemon's socket, TCP and TLS listeners."""
import contextlib
import functools
import http.client
import json
import os
import select
import socket
import ssl
from urllib.parse import urlsplit

from .wait import DEADLINE_S

JSON = "application/json"
RAW = "application/octet-stream"
V1 = "/db/api/v1/"


class Response:
    """A complete response: status, headers and body."""

    def __init__(self, response, request=""):
        self.request = request
        self.status, self.headers, self.body = response.status, response.headers, response.read()

    @functools.cached_property
    def json(self):
        return json.loads(self.body)

    @property
    def text(self):
        return self.body.decode(errors="replace")

    @property
    def revision(self):
        return int(self.headers["X-Tally-Revision"])

    def __repr__(self):
        return f"<{self.request}: {self.status} {self.body[:1000]!r}>"


def refused(response, error, has=""):
    """Require an error, given as a status (403) or a code ("EPERM"), and text in the body."""
    assert response.status >= 400, response
    if isinstance(error, int):
        assert response.status == error, response
    else:
        assert response.json["code"] == "TALLY_" + error, response
    assert has in response.text, response
    return response


@contextlib.contextmanager
def acting_as(uid, groups):
    """Change the effective user of this process, which must be root."""
    saved = os.getgroups()
    os.setgroups(groups)
    os.setegid(uid)
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)
        os.setgroups(saved)


class Client:
    """One persistent connection, for one thread.

    address is the path of a socket, or a URL. key is an API key, and ca the file of
    the certificate to trust. uid and groups are the credentials for a socket.

    In all methods, a target is relative to /db/api/v1/ unless it begins with a slash,
    a dict or list is sent as JSON, and other keyword arguments are headers, with "_"
    for "-". Headers that are given here are sent with every request."""

    def __init__(self, address, *, key=None, tenant=None, ca=None, uid=None, groups=(),
                 timeout=DEADLINE_S, **headers):
        self.address, self.url = str(address), urlsplit(str(address))
        self.ca, self.uid, self.groups, self.timeout = ca, uid, groups, timeout
        self.headers = {"Authorization": key and f"Bearer {key}", "X_Tally_Tenant": tenant,
                        **headers}
        self.connection = self.sent = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        if self.connection:
            self.connection.close()

    def connect(self, receive_buffer=None):
        """Return a new socket, for tests that send or read raw bytes."""
        sock = socket.socket(socket.AF_INET if self.url.scheme else socket.AF_UNIX)
        if receive_buffer:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        if self.url.scheme:
            sock.settimeout(self.timeout)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.connect((self.url.hostname, self.url.port))
        else:
            with contextlib.nullcontext() if self.uid is None else acting_as(self.uid, self.groups):
                sock.connect(self.address)  # with a timeout, a full backlog would be an error
            sock.settimeout(self.timeout)
        if self.url.scheme == "https":
            context = ssl.create_default_context(cafile=self.ca)
            return context.wrap_socket(sock, server_hostname=self.url.hostname)
        return sock

    def _open(self):
        connection = http.client.HTTPConnection(self.url.netloc or "tally")
        connection.sock = self.connect()
        return connection

    def _is_usable(self):
        """The daemon closes idle connections, and may have been restarted."""
        if not self.connection or not self.connection.sock:
            return False
        poll = select.poll()
        poll.register(self.connection.sock, select.POLLRDHUP)
        return not poll.poll(0)

    def _prepare(self, method, target, body, headers):
        if isinstance(body, (dict, list)):
            body = json.dumps(body)
        return (method, target if target.startswith("/") else V1 + target,
                body.encode() if isinstance(body, str) else body,
                {name.replace("_", "-"): str(value)
                 for name, value in {**self.headers, **headers}.items() if value is not None})

    def encode(self, method, target, body=b"", **headers):
        """Return the bytes of a request, to be sent on a socket from connect()."""
        method, target, body, headers = self._prepare(method, target, body, headers)
        headers = {"Host": self.url.netloc or "tally", "Content-Length": len(body), **headers}
        lines = [f"{method} {target} HTTP/1.1", *(f"{k}: {v}" for k, v in headers.items())]
        return "\r\n".join(lines).encode() + b"\r\n\r\n" + body

    def send(self, method, target, body=None, **headers):
        """Send a request without waiting for its response."""
        if not self._is_usable():
            self.close()
            self.connection = self._open()
        self.sent = f"{method} {target} {repr(body)[:200] if isinstance(body, dict) else ''}"
        try:
            self.connection.request(*self._prepare(method, target, body, headers))
        except ConnectionError:
            pass  # it may have been refused early; if not, receive() fails

    def receive(self):
        """Return the Response to the request that was sent last."""
        try:
            return Response(self.connection.getresponse(), self.sent.strip())
        except BaseException:
            self.close()
            raise

    def request(self, method, target, body=None, **headers):
        """Return the Response, whatever its status."""
        self.send(method, target, body, **headers)
        return self.receive()

    def expect(self, status, method, target, body=None, has="", **headers):
        """Return the Response, which must have this status and contain the text `has`."""
        response = self.request(method, target, body, **headers)
        assert response.status == status and has in response.text, response
        return response

    def call(self, method, target, body=None, fails=None, **headers):
        """Return the JSON of a response with status 200, or of the error `fails` (see refused)."""
        if fails:
            return refused(self.request(method, target, body, **headers), fails).json
        return self.expect(200, method, target, body, **headers).json

    def get(self, target, **options):
        return self.call("GET", target, **options)

    def post(self, target, body=None, **options):
        return self.call("POST", target, body, **options)

    def stream(self, target, **headers):
        """Start a streamed response on a new connection. Return it as a file."""
        connection = self._open()
        connection.request(*self._prepare("GET", target, None, headers))
        response = connection.getresponse()
        assert response.status == 200, Response(response, target)
        if connection.sock:
            connection.sock.close()  # the response has its own reference
        return response
