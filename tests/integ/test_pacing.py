# SPDX-License-Identifier: Apache-2.0
"""A tenant with a rate limit cannot occupy a node with short requests that take long."""
import contextlib
import itertools
import os
import re
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tallytest import Cluster, Node, SlowClient, refused, response_of, wait_for

THREADS = 4
RATE = 100000  # which no test reaches
names = (f"t{n}" for n in itertools.count())
needs_speed = pytest.mark.skipif(os.environ["enable_sanitizers"] == "thread",
                                 reason="under ThreadSanitizer, one attack can outlast a request")


@pytest.fixture(scope="module")
def cluster(module_sandbox):
    return Cluster(module_sandbox).keep_leader().name_members().start()


def new_tenant(node):
    """It has no rate yet, so that a slow machine does not pace the preparation of a test."""
    name = next(names)
    t = SlowClient.for_tenant(node.api, node.url(), name)
    t.set_limits = lambda **limits: node.api.post("admin/limits/set", {"tenant": name, "limits": limits})
    return t


def limit(t, rate=RATE):
    t.set_limits(rate_per_second_data_limit=rate)
    wait_for(lambda: "x-ratelimit-limit" in t.request("GET", "get?key=absent").headers)


def armed(attack, t, rate=RATE):
    """Prepare an attack, limit the tenant, and return the attack's function."""
    send = attack(t)
    limit(t, rate)
    return send


def fill(t, batches=32):
    t.must("POST", "set?key=v/0")
    for n in range(batches):
        keys = [{"op": "set", "key": f"e/{n:x}.{i:x}", "value": ""} for i in range(128)]
        t.must("POST", "txn", {"then": keys})


def link(t, count, size=1000000):
    """Create a value with the names 0, 1, and so on."""
    t.must("POST", "set?key=0")
    for n in range(1, count):
        t.must("POST", f"fs/link?from=0&to={n}")
    t.must("POST", f"fs/truncate?path=0&size={size}")


# Each attack prepares the tenant's data, and returns a function that sends one request.
def exchanges(t):
    fill(t)
    return lambda: t.request("POST", "fs/rename?from=e&to=v&exchange=true")


def empty_applies(t):
    fill(t, 128)
    return lambda: t.request("POST", "apply?prefix=e/&expect=" + "0" * 32)


def linked_writes(t):
    link(t, 32)
    times = itertools.count(1)
    return lambda: t.request("POST", "fs/setattr?path=0", {"mtime_ns": str(next(times))})


def new_session(t, ttl=300, name=""):
    return t.must("POST", f"lock/open?ttl={ttl}&name={name}").json["session"]


def deadlock_searches(t):
    holder, waiter, waits = new_session(t), new_session(t), itertools.count(1)
    for file, byte in itertools.product(range(4), range(256)):
        if byte == 0:
            t.must("POST", f"set?key={file}")
        t.must("POST", f"fs/lock?path={file}&session={holder}&owner={byte % 64}&posix=true"
                       f"&start={byte}&end={byte}")

    def wait_and_cancel():
        target = f"fs/lock?path=0&session={waiter}&posix=true&wait={next(waits)}"
        t.request("POST", target)
        return t.request("DELETE", target)
    return wait_and_cancel


@contextlib.contextmanager
def repeating(attack, threads=THREADS):
    """Repeat the attack in several threads, and yield the growing list of its responses."""
    responses, stop = [], threading.Event()

    def work():
        while not stop.is_set():
            responses.append(attack())

    with ThreadPoolExecutor(threads) as pool:
        workers = [pool.submit(work) for _ in range(threads)]
        try:
            yield responses
        finally:
            stop.set()
    for worker in workers:
        worker.result()


def writes_per_attack(client, responses):
    """Without pacing this is below 1, since a write waits for every thread's attack."""
    first, writes = len(responses), 0
    while len(responses) < first + 3 * THREADS:
        client.must("POST", "set?key=k", b"v")
        writes += 1
    return writes / (len(responses) - first)


@needs_speed
@pytest.mark.parametrize("attack, place", [
    (exchanges, "leader"), (exchanges, "follower"), (empty_applies, "follower"),
    (linked_writes, "follower"), (deadlock_searches, "follower")])
def test_others_write_between_long_commands(cluster, attack, place):
    node = cluster.leader() if place == "leader" else cluster.followers()[0]
    greedy = new_tenant(node)
    other = new_tenant(cluster.leader())
    with repeating(armed(attack, greedy)) as responses:
        wait_for(lambda: writes_per_attack(other, responses) >= 2)


def delays(node):
    return node.log().count("delaying a tenant's requests")


def test_reverts_are_charged(cluster):
    node = cluster.followers()[1]
    greedy, before = new_tenant(node), delays(node)
    fill(greedy)
    limit(greedy)
    last = greedy.must("POST", "fs/rename?from=e&to=f")
    for _ in range(1000):
        last = greedy.must("POST", f"revert?exact=true&yes=true&revisions={last.json['revision']}")
        if delays(node) > before:
            return
    pytest.fail("the tenant was never delayed")


@needs_speed
def test_written_bytes_are_charged(sandbox):
    """They take longer to commit and to expire than to execute."""
    node = Node(sandbox).start()
    greedy = new_tenant(node)
    link(greedy, 128)
    limit(greedy)
    for n in range(5):  # three suffice, unless a slow disk lets it pay in between
        assert greedy.request("POST", "fs/setattr?path=0", {"mtime_ns": str(n)}).status in (200, 503)
        if delays(node):
            break
    wait_for(lambda: delays(node))


def test_a_write_that_waits_too_long_is_not_applied(cluster):
    node = cluster.followers()[0]
    greedy = new_tenant(node)
    attack = armed(exchanges, greedy)
    first = greedy.must("POST", "set?key=k").json["revision"]
    with repeating(attack, 200) as responses:
        wait_for(lambda: any(r.status != 200 for r in responses))
    for response in responses:
        if response.status != 200:
            refused(response, "EBUSY", "the leader's time")
    applied = sum(r.status == 200 for r in responses)
    assert greedy.must("POST", "set?key=k").json["revision"] == first + applied + 1


def test_a_burst_is_not_admitted_before_its_charge(sandbox):
    greedy = new_tenant(Node(sandbox).start())
    # The nine that are in flight must end within 10 s, even under a sanitizer.
    link(greedy, 128, size=125000)
    limit(greedy, 500)
    with ThreadPoolExecutor(120) as pool:
        responses = list(pool.map(lambda n: greedy.request("POST", f"fs/unlink?path={n}"), range(120)))
    assert {r.status for r in responses} == {200, 503}
    for n, response in enumerate(responses):
        assert (greedy.request("GET", f"fs/stat?path={n}").status == 404) == (response.status == 200)


@needs_speed
def test_large_renames_do_not_delay_the_tenants_other_work(cluster):
    node = cluster.followers()[0]
    greedy, before = new_tenant(node), delays(node)

    def small_work():
        first, rounds = len(responses), 0
        while len(responses) < first + THREADS:
            greedy.must("POST", "set?key=new")
            greedy.must("POST", "fs/rename?from=new&to=file")
            rounds += 1
        return rounds

    with repeating(armed(exchanges, greedy)) as responses:
        wait_for(lambda: delays(node) > before)
        wait_for(lambda: small_work() >= 4 * THREADS)


@needs_speed
def test_delayed_locks_stop_neither_renewals_nor_writes(sandbox):
    greedy = new_tenant(Node(sandbox).start())
    session = new_session(greedy)
    with repeating(armed(deadlock_searches, greedy, 5000), 400) as responses:
        wait_for(lambda: any(r.status == 503 for r in responses))
        greedy.must("POST", f"lock/renew?session={session}")
        greedy.must("POST", "set?key=k")


def test_expired_sessions_do_not_queue_before_those_of_others(sandbox):
    node = Node(sandbox).start()
    greedy, other = new_tenant(node), new_tenant(node)
    sessions = [(greedy, new_session(greedy, 5, "greedy")) for _ in range(100)]
    sessions.append((other, new_session(other, 5, "other")))
    for client, session in sessions:
        client.must("POST", f"lock/renew?session={session}")
    node.stop()
    node.start()  # all leases begin together

    def holders():
        return re.findall(r"not renewed in time.*holder\W+(\w+)", node.log())
    wait_for(lambda: len(holders()) == len(sessions))
    assert holders().index("other") < 10


def test_expiries_are_not_forwarded_to_a_new_leader(cluster):
    leader, successor = cluster.leader(), cluster.followers()[0]
    tenant, lease_s = new_tenant(leader), 4
    with ThreadPoolExecutor() as pool:
        with successor.paused():
            session = new_session(tenant, lease_s)
            lapsed = time.monotonic() + lease_s + 2
            transfer = pool.submit(leader.tally, "leader", "transfer", successor.name)
            wait_for(lambda: time.monotonic() > lapsed, "the lease to lapse during the transfer")
        transfer.result()
    tenant.must("POST", f"lock/renew?session={session}")


def crowd(t, files):
    """Return a session that has a thousand locks on each file."""
    session = new_session(t)
    with ThreadPoolExecutor(8) as pool:
        for file in range(files):
            t.must("POST", f"set?key={file}")
            target = f"fs/lock?path={file}&session={session}&shared=true&wait=1&owner="
            list(pool.map(lambda owner: t.must("POST", f"{target}{owner}"), range(1000)))
    return session


def test_slow_reads_are_refused_for_a_while(sandbox):
    node = Node(sandbox).start()
    greedy, other = new_tenant(node), new_tenant(node)
    session = crowd(greedy, 2)
    limit(greedy)
    limit(other)
    with repeating(lambda: greedy.request("GET", "locks?limit=10000")) as responses:
        wait_for(lambda: any(r.status != 200 for r in responses))
        other.must("GET", "locks")
        greedy.must("POST", f"lock/renew?session={session}")
    refused(next(r for r in responses if r.status != 200), "ERATE", "the node's time")
    wait_for(lambda: len(greedy.request("GET", "locks?limit=10000").json.get("locks", [])) == 2000)


def test_waiters_that_wake_together_are_charged(sandbox):
    greedy = new_tenant(Node(sandbox).start())
    session = crowd(greedy, 4)
    limit(greedy)
    target = f"lock/wait?session={session}&seen=0&timeout_ms=1"
    with repeating(lambda: greedy.request("GET", target).status, 200) as statuses:
        wait_for(lambda: 429 in statuses)


@needs_speed
def test_a_delayed_write_is_dropped_when_its_client_closes(cluster):
    node = cluster.followers()[1]
    greedy = new_tenant(node)

    def is_dropped():
        name = next(names)
        greedy.must("POST", f"set?key={name}/a")
        greedy.must("GET", f"get?key={name}/a")
        with greedy.begin("POST", f"fs/rename?from={name}&to={name}.moved") as sock:
            sock.shutdown(socket.SHUT_WR)
            return response_of(sock).status == 503 and name

    with repeating(armed(exchanges, greedy)):
        name = wait_for(is_dropped)
    greedy.must("GET", f"get?key={name}/a")


def test_a_node_stops_while_writes_wait(sandbox):
    node = Node(sandbox).start()
    attack = armed(exchanges, new_tenant(node))

    def attack_or_fail():
        with contextlib.suppress(OSError):
            return attack()

    with repeating(attack_or_fail, 50):
        wait_for(lambda: delays(node))
        node.stop()
