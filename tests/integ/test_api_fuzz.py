# SPDX-License-Identifier: Apache-2.0
"""No well-formed request harms a node, or reveals data that its caller may not read, and
valid requests store and return exactly the right bytes. See "The API fuzzer" in
doc/dev/TESTING.md."""
import contextlib
import http.client
import os
import random
import re
import select
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tallytest import Client, seed
from tallytest.conditions import CLIENTS, FORCED_WAITS, NODES, STORES, deal, node_environment
from tallytest.content_model import SPACES, STEPS, TABLE, Model
from tallytest.fuzzer import OWNER, RESPONSE_S, Fuzzer, all_callers, parse_response
from tallytest.generator import ROUTES
from tallytest.mount import tls_cluster

OPEN_ENDED = {"watch", "subscribe", "lock_wait"}
OPEN_MAX = 12
MODEL_ROUND = 250  # requests, roughly

# These operations neither store nor return the contents of an entry or an event.
WITHOUT_CONTENTS = """
    delete cache_delete blob_delete blob_verify blob_lost watch watch_progress topic_delete
    fs_stat fs_unlink fs_mkdir fs_mknod fs_rmdir fs_ttl fs_xattr_delete fs_lock fs_unlock
    fs_lock_test lock_open lock_acquire lock_renew lock_release lock_revoke lock_wait lock_show
    lock_list disconnect_local disconnect_all rollout rollout_report rollout_control
    history_status history_limits history_exclude history_include history_purge revert_status
    backup_list backup_survey backup_show backup_delete backup_status backup_verify
    backup_verify_status backup_diff backup_drill backup_drill_status backup_accept restore_status
    archive_ranges archive_status key_create key_revoke key_disable key_enable key_list key_show
    key_show_all key_usage alias_create alias_list alias_revoke credential limits limits_get
    limits_set tenant_create tenant_list tenant_delete tenant_clear cluster member member_expect
    join leader_show leader_transfer upgrade_status upgrade_finalize rotate_secret health ready
    ping status dashboard ui config config_set logs log_level rate_limit reload scrub scrub_status
    compact compact_status drain undrain shutdown gc log_truncate breaker_status breaker_trip
    breaker_reset debug_threads debug_memory debug_connections disconnect
    metrics stats metrics_rates metrics_history metrics_ops metrics_admin""".split()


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


# --- The model of contents

class ThreadedClient(Client):
    """Connecting as another user changes the credentials of all threads for a moment."""
    lock = threading.Lock()

    def connect(self, *arguments):
        with self.lock:
            return super().connect(*arguments)


def start_nodes(sandbox, role, store, forced_waits):
    """Return a cluster, and its node that has this role."""
    cluster = tls_cluster(sandbox, 1 if role == "alone" else 3)
    env = node_environment(sandbox, store, forced_waits)
    for node in cluster:
        node.env |= env
    cluster.keep_leader().start()
    node = cluster.leader() if role in ("alone", "leader") else cluster.followers()[0]
    if role == "standby":
        cluster.assign(node, role)
    return cluster, node.admit_all_users()


@contextlib.contextmanager
def open_model(rng, cluster, node, kind, tenant):
    """Provide a Model with one of the CLIENTS. Afterwards, any node must have its contents."""
    def connect(address, **options):
        return ThreadedClient(address, tenant=tenant, timeout=RESPONSE_S, **options)

    admin = connect(node.socket)
    if kind in ("root", "user"):
        client = connect(node.socket, uid=OWNER[0] if kind == "user" else None)
    else:
        owner = {"owner": "%d:%d" % OWNER} if kind == "owner" else {}
        key = node.api.post("admin/api/create", {"key_name": kind, "tenant": tenant, **owner})
        client = connect(node.url(), key=key["key"], ca=cluster.ca)
    if kind == "owner":
        for space in *SPACES, "events":
            admin.post(f"fs/setattr?space={space}&path=&perm=1777")
    model = Model(random.Random(rng.getrandbits(64)), tenant, "app", client, admin)
    with client, admin:
        yield model
        with connect(rng.choice(cluster.nodes).socket) as model.client:
            model.check_all()
    node.api.post("admin/tenant/clear", {"tenant": tenant})


def draw_conditions(role):
    """Return a generator of random numbers, the conditions of this role's cluster, and those of
    its rounds. All roles are dealt from the same decks, so together they meet every value."""
    rng, index = random.Random(seed()), NODES.index(role)
    count = max(2, int(os.environ.get("TEST_STEPS") or 0) // len(NODES) // MODEL_ROUND)
    clusters = deal(rng, len(NODES), store=STORES, forced_waits=FORCED_WAITS)
    rounds = deal(rng, len(NODES) * count, client=CLIENTS, has_company=[False, True])
    return random.Random(f"{rng.random()} {role}"), clusters[index], rounds[index * count:][:count]


@pytest.mark.parametrize("role", NODES)
def test_contents(sandbox, role):
    rng, conditions, rounds = draw_conditions(role)
    cluster, node = start_nodes(sandbox, role, **conditions)
    for tenant in "acme", "neighbour":
        node.api.post("admin/tenant/create", {"tenant": tenant})
    for hand in rounds:
        print(node.name, conditions, hand)
        callers = [(hand["client"], "acme" if hand["client"] == "tenant" else "default")]
        callers += [("tenant", "neighbour")] * hand["has_company"]
        with contextlib.ExitStack() as stack, ThreadPoolExecutor() as threads:
            models = [stack.enter_context(open_model(rng, cluster, node, *caller))
                      for caller in callers]
            list(threads.map(Model.run, models))


def seems_to_carry_contents(row):
    takes = any(arg["body"] or arg["type"] in ("value", "json", "list") for arg in row["args"])
    returns = re.search(r"\b(data|value|patch|KEY|EVENT|RECORD|octet-stream|x-tar)\b",
                        row["result"])
    return takes or returns or row["raw_body"] or row["streamed"]


def test_every_operation_is_modelled_or_has_no_contents():
    assert sorted([*STEPS, *WITHOUT_CONTENTS]) == sorted(TABLE)
    suspects = [name for name in WITHOUT_CONTENTS if seems_to_carry_contents(TABLE[name])]
    assert suspects == ["config"]  # its values are settings
