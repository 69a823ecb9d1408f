# SPDX-License-Identifier: Apache-2.0
"""The connection of test_undo.py to the cluster: requests, retries and faults."""
import base64
import http.client
import json
from collections import namedtuple
from urllib.parse import quote, urlencode

from tallytest import RAW, wait_for

NODES = (1, 2, 3)


class Reply(namedtuple("Reply", "status body revision nodes is_repeated")):
    """nodes are the names of the nodes that may have executed the request."""

    def json(self):
        assert self.status < 300, f"status {self.status}: {self.body[:600]}"
        return json.loads(self.body)


def member(record, name):
    if name + "_base64" in record:
        return base64.b64decode(record[name + "_base64"])
    return record.get(name, "").encode()


class Driver:
    def __init__(self, nodes):
        self.nodes = nodes
        self.requests = 0
        self.last = None
        self.fault = None  # called once, when the next write has been sent
        self.retried = 0

    def attempt(self, node, method, target, body, headers):
        client = self.nodes[node].client()
        try:
            client.send(method, target, body, **headers)
            if self.fault and method != "GET" and "dry_run" not in target:
                fault, self.fault = self.fault, None
                fault()
            response = client.receive()
            return response.status, response.body, int(response.headers.get("X-Tally-Revision", 0))
        except (OSError, http.client.HTTPException):
            return 504, b"", 0
        finally:
            client.close()

    def call(self, node, method, route, args, body=None, headers=None):
        """Repeat a request until its outcome is known. A read stays on its node."""
        query = urlencode({k: str(v).lower() if isinstance(v, bool) else v
                           for k, v in args.items() if v is not None}, quote_via=quote)
        target = f"{route}?{query}"
        headers = dict(headers or {})
        if isinstance(body, dict):
            body = json.dumps(body)
        elif body is not None:
            headers["Content-Type"] = RAW
        if method != "GET":
            self.requests += 1
            headers["Idempotency-Key"] = str(self.requests)
        self.last = f"n{node} {method} {target} {headers.get('X-Tally-Tenant', '')}"
        nodes = []

        def once():
            nonlocal node
            status, data, revision = self.attempt(node, method, target, body, headers)
            nodes.append(f"n{node}")
            # A point before the history may be in a backup on the node that was just killed.
            awaits_node = b"nothing was restored" in data and b"does not respond" in data
            if status not in (503, 504) and not awaits_node:
                return Reply(status, data, revision, set(nodes), len(nodes) > 1)
            if method != "GET":
                self.retried += status == 504
                node = node % len(NODES) + 1
            return None
        return wait_for(once, "a response")

    def get(self, node, tenant, route, **args):
        return self.call(node, "GET", route, args, headers={"X-Tally-Tenant": tenant.name})

    def leader(self):
        return wait_for(lambda: next((n for n in NODES if self.call(
            n, "GET", "/status", {}).json()["role"] == "leader"), None), "a leader")
