# SPDX-License-Identifier: Apache-2.0
"""A proxy that decides the fate of each attempt at a write, and generated sequences of fates."""
import contextlib
import http.server
import json
import random
import socket
import threading
from collections import namedtuple

from .process import FULL, seed

# The node applies the write, but the client gets no response, 504, or a proxy's error page.
DOUBTS = ["cut", "EUNKNOWN", "gateway"]
# A node that has not executed the attempt refuses it. Any code can precede the lookup of the
# idempotency key, as when an upload is refused for its quota. "closed" refuses the connection.
STATUS = {"ENOQUORUM": 503, "EAGAIN": 503, "EBUSY": 503, "ENOMEM": 503, "ECLOCK": 503, "ERATE": 429,
          "EAUTH": 401, "EPERM": 403, "EACCES": 403, "EFULL": 507, "EQUOTA": 400, "EINVAL": 400,
          "ENOTENANT": 400, "ETOOBIG": 413, "ENOTFOUND": 404, "ECOMPARE": 409, "EPRECOND": 412,
          "EINTERNAL": 500, "EUNKNOWN": 504}
REFUSALS = [code for code in STATUS if code != "EUNKNOWN"] + ["closed"]


class Fates(namedtuple("Fates", "steps conflicts")):
    """The last step is repeated. "pass" is an ordinary exchange. If the write `conflicts`, its
    own result is a refusal."""

    def allowed(self):
        """Return what a client may report. One that does not repeat the write learns nothing."""
        result = "failed" if self.conflicts else "done"
        if self.steps[0] not in DOUBTS:
            return {"failed"}
        return {result if self.steps[-1] == "pass" else "unknown"}


def sequences(name, refusals=REFUSALS):
    """Every refusal follows a doubt, directly or after a temporary one."""
    rng = random.Random(f"{seed()} {name}")
    found = [Fates([doubt, *rng.choice([[], ["ENOQUORUM"], ["EAGAIN", "EUNKNOWN"]]), last], False)
             for last in refusals for doubt in (DOUBTS if FULL else [rng.choice(DOUBTS)])]
    found += [Fates([doubt, "ENOQUORUM", "pass"], conflicts)
              for doubt in DOUBTS for conflicts in (False, True)]
    return found + [Fates([last], False) for last in ("EFULL", "EPERM", "ENOQUORUM")]


class Proxy(http.server.ThreadingHTTPServer):
    """Forwards to the URL of a node. Writes whose target contains `marker` meet the fates."""

    request_queue_size = 128

    def __init__(self, sandbox, url):
        super().__init__(("127.0.0.1", 0), Handler)
        self.target, self.url = url.removeprefix("http://"), f"http://127.0.0.1:{self.server_port}"
        self.marker, self.steps, self.is_closed = "", ["pass"], False
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()
        sandbox.callback(self.server_close)
        sandbox.callback(self.shutdown)

    def expect(self, marker, steps):
        self.marker, self.steps, self.is_closed = marker, list(steps), False

    def next_fate(self, method, target):
        if method == "GET" or self.marker not in target:
            return "pass"
        fate = self.steps.pop(0) if len(self.steps) > 1 else self.steps[0]
        self.is_closed = self.steps == ["closed"]
        return fate

    def verify_request(self, *_):
        return not self.is_closed

    def handle_error(self, *_):
        """Clients give up at any moment."""


class Handler(http.server.BaseHTTPRequestHandler):
    """Serves one request. A browser would itself repeat one that fails on a reused connection."""

    def log_message(self, *_):
        pass

    def respond(self, status, body, headers):
        self.wfile.write(f"HTTP/1.1 {status} X\r\nConnection: close\r\n{headers}"
                         f"Content-Length: {len(body)}\r\n\r\n{body}".encode())

    def forward(self, body):
        """Yield the bytes of the node's response."""
        headers = "".join(f"{name}: {value}\r\n" for name, value in self.headers.items()
                          if name.lower() != "connection")
        with socket.create_connection(self.server.target.split(":")) as node:
            head = f"{self.requestline}\r\nConnection: close\r\n{headers}\r\n"
            node.sendall(head.encode() + body)
            with contextlib.suppress(ConnectionError):
                yield from iter(lambda: node.recv(1 << 16), b"")

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        fate = self.server.next_fate(self.command, self.path)
        if fate == "pass":
            for part in self.forward(body):
                self.wfile.write(part)
        elif fate in DOUBTS:
            list(self.forward(body))
        if fate == "gateway":
            self.respond(502, "Bad Gateway", "")
        elif fate in STATUS:
            text = "the write was not applied" if STATUS[fate] == 503 else f"a test of {fate}"
            self.respond(STATUS[fate], json.dumps({"error": text, "code": "TALLY_" + fate}),
                         "X-Tally-Revision: 0\r\nRetry-After: 1\r\n")

    do_GET = do_PUT = do_DELETE = do_POST
