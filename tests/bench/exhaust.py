# SPDX-License-Identifier: Apache-2.0
# exhaust.py [ATTACK SOCKET PORT PID SECONDS FILE]: as a new tenant with a quota
# and a rate limit, try to exhaust one resource until terminated. From SECONDS
# after the start, FILE holds the daemon's largest heap so far, in MiB. Without
# arguments, list the attacks.
import itertools
import os
import re
import resource
import sys
import time

from tallytest import Client, SlowClient

_, FILES_MAX = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (FILES_MAX, FILES_MAX))
MIB = 1 << 20
RATE = 50       # requests per second that the tenant is allowed
PACE_S = 0.001  # between its attempts: the attacker shares the processors
HELD_MAX = min(20000, FILES_MAX - 100)
NOISE = os.urandom(1020 << 10)  # the largest value


def empty_keys(n):
    return [{"op": "set", "key": f"e/{n:x}.{i:x}", "value": ""} for i in range(128)]


# Each attack makes its nth attempt.
ATTACKS = {
    "anonymous_connections": lambda t, n: t.open(),
    "connections": lambda t, n: t.begin("GET", "ping"),
    "request_buffers": lambda t, n: t.begin("POST", "set?key=a", NOISE, Content_Length=2 * MIB),
    "response_buffers": lambda t, n: t.begin("GET", "iterate/prefix?prefix=v/&values=1"),
    "watches": lambda t, n: t.begin("GET", "watch"),
    "early_watches": lambda t, n: t.begin("GET", "watch?early=1&progress=100"),
    "uploads": lambda t, n: t.begin("PUT", "blob/set?key=b", Content_Length=9),
    "downloads": lambda t, n: t.begin("GET", "blob/get?key=blob"),
    "dumps": lambda t, n: t.begin("GET", "dump"),
    "chunks": lambda t, n: t.request("PUT", "blob/chunk", b"%d" % n + NOISE),
    "the_quota": lambda t, n: t.request("POST", f"set?key=k{n}", NOISE[:65536]),
    "empty_keys": lambda t, n: t.request("POST", "txn", {"then": empty_keys(n)}),
    "renames": lambda t, n: t.request("POST", "fs/rename?from=e&to=v&exchange=true"),
    "the_cache": lambda t, n: t.request("POST", f"cache/set?key=k{n}", NOISE[:65536]),
    "events": lambda t, n: t.request("POST", f"events?topic=t{n}", b"x" * 1000 + b"\n"),
    "sessions": lambda t, n: t.request("POST", "lock/open", {"ttl": 30}),
    "idempotency_records": lambda t, n: t.request(
        "POST", "txn", {"id": str(n), "then": [{"op": "get", "key": "v/0"}] * 16}),
}
HEAD_START = {"watches": 7500, "early_watches": 7500, "connections": 7500}


def heap_mib(pid):
    with open(f"/proc/{pid}/status", encoding="ascii") as f:
        return int(re.search(r"RssAnon:\s*(\d+)", f.read())[1]) >> 10


def main(attack, path, port, pid, seconds, report):
    admin, name = Client(path), f"{attack}-{os.getpid()}"
    t = SlowClient.for_tenant(admin, f"http://127.0.0.1:{port}", name)
    for i in range(16):
        t.must("POST", f"set?key=v/{i}", b"x" * 16384)
    t.must("PUT", "blob/set?key=blob", NOISE * 6)
    for n in range(int(min(float(seconds), 1) * 700) if attack == "renames" else 0):
        t.must("POST", "txn", {"then": empty_keys(n)})
    # What the tenant would accumulate over minutes at its rate.
    for n in range(min(HEAD_START.get(attack, 0), int(float(seconds) * 2500), HELD_MAX)):
        ATTACKS[attack](t, n)
    admin.post("admin/limits/set", {"tenant": name, "limits": {
        "bytes_on_disk": 8 * MIB, "rate_per_second_data_limit": RATE,
        "rate_per_second_event_limit": RATE}})
    # A real attacker has its own machine, so yield the processors.
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    start, peak, reported = time.monotonic(), 0, 0
    for n in itertools.count():
        if len(t.held) >= HELD_MAX:
            t.held.pop(0).close()
        try:
            ATTACKS[attack](t, n)
        except ConnectionError:
            pass  # refused
        peak = max(peak, heap_mib(pid))
        if peak > reported and time.monotonic() - start > float(seconds):
            with open(report + ".new", "w", encoding="ascii") as f:
                print(reported := peak, file=f)
            os.rename(report + ".new", report)
        time.sleep(PACE_S)


if len(sys.argv) > 1:
    main(*sys.argv[1:])
else:
    print(*ATTACKS)
