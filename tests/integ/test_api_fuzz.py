# SPDX-License-Identifier: Apache-2.0
"""No well-formed request harms a node, or reveals data that its caller may not read. See
"The API fuzzer" in doc/dev/TESTING.md."""
import contextlib
import http.client
import select
import socket
import threading

from tallytest.fuzzer import Fuzzer, all_callers, parse_response
from tallytest.generator import ROUTES

OPEN_ENDED = {"watch", "subscribe", "lock_wait"}
OPEN_MAX = 12


class Exchange:
    """A request that has been sent on `client`."""

    def __init__(self, caller, request, client):
        self.caller, self.request, self.client = caller, request, client
        self.response, self.body = None, b""

    def receive(self):
        self.response = self.client.connection.getresponse()
        self.body = self.response.read()

    def follow(self):
        """Receive in the background, while other requests cause changes."""
        def receive_lines():
            with contextlib.suppress(OSError, http.client.HTTPException):
                self.response = self.client.connection.getresponse()
                for line in self.response:
                    if line.endswith(b"\n") or self.response.length == 0:
                        self.body += line

        self.sock = self.client.connection.sock.dup()
        self.thread = threading.Thread(target=receive_lines, daemon=True)
        self.thread.start()

    def hang_up(self):
        with self.sock, contextlib.suppress(OSError):
            self.sock.shutdown(socket.SHUT_RDWR)
        self.thread.join()
        self.client.close()


class ApiFuzzer(Fuzzer):
    def __init__(self, sandbox):
        super().__init__(sandbox, all_callers(), ROUTES)
        self.open = []

    def prepare_round(self):
        super().prepare_round()
        self.spares = []
        # Node 1 serves the test's own requests, which a spare would refuse.
        for node in self.cluster.followers():
            roles = ["voter", "standby", "standby"] + ["spare"] * (node is not self.cluster[1])
            role = self.random.choice(roles)
            print(f"{node.name} becomes a {role}")
            self.cluster.assign(node, role)
            self.spares += [node] * (role == "spare")

    def check(self, exchange):
        status, request = exchange.response.status, exchange.request
        self.recent[-1] += f"\n    {status} {exchange.body[:400]}"
        assert status != 500, "the status is 500"
        values = []
        kind = exchange.response.headers.get_content_type()
        # With size, a log is returned as bytes, which need not be whole lines.
        is_fragment = request.route.name == "logs" and "from" in request.arguments
        if exchange.body and status // 100 != 3 and not is_fragment:
            values = parse_response(request.route, status < 300, kind, exchange.body)
        self.judge(exchange.caller, request, status < 300, exchange.body, values)

    def close_oldest(self):
        exchange = self.open.pop(0)
        exchange.hang_up()
        if exchange.response:
            self.recent.append(f"{exchange.caller.name}, earlier: {exchange.request}")
            self.check(exchange)

    def send(self, caller, request):
        # A write through a spare takes seconds.
        node = self.random.choice([node for node in self.cluster
                                   if request.route.method == "GET" or node not in self.spares])
        method, target, body, headers = request.encode()
        if request.route.has_tenant and caller.uid:
            headers["X-Tally-Tenant"] = caller.tenant
        self.recent[-1] += f" on {node.name}"
        client = self.connect(caller, node)
        client.send(method, target, body, **headers)
        exchange = Exchange(caller, request, client)
        # These may rightly wait for seconds.
        if request.route.name in OPEN_ENDED or "min_revision" in request.arguments:
            exchange.follow()
            self.open.append(exchange)
            if len(self.open) > OPEN_MAX:
                self.close_oldest()
            return
        with client:
            if caller.role != "admin" and self.random.random() < 0.03:
                self.recent[-1] += ", and hangs up"
                select.select([client.connection.sock], [], [], self.random.random() / 1000)
                return
            exchange.receive()
        self.check(exchange)

    def finish_round(self):
        for node in self.cluster:
            self.administer("POST", "/admin/undrain", node=node)
        for node in self.cluster:
            self.cluster.assign(node, "voter")
        while self.open:
            self.close_oldest()
        super().finish_round()


def test_random_requests(sandbox):
    ApiFuzzer(sandbox).run(3000)
