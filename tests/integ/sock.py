# SPDX-License-Identifier: Apache-2.0
# An HTTP client for the daemon's Unix socket, shared by the Python tests.
import http.client
import socket

RAW = "application/octet-stream"
V1 = "/db/api/v1/"


class Connection(http.client.HTTPConnection):
    def __init__(self, path, timeout=60):
        super().__init__("tally", timeout=timeout)
        self.path = path

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self.path)

    def ask(self, method, target, body=None, **headers):
        """Return the response's status, body and headers. Request headers are named
        with '_' for '-'."""
        self.request(method, V1 + target, body,
                     {k.replace("_", "-"): v for k, v in headers.items()})
        answer = self.getresponse()
        return answer.status, answer.read(), answer.headers
