# SPDX-License-Identifier: Apache-2.0
"""An attack on the leader's public listener neither causes an election nor interrupts
service to other clients."""
import concurrent.futures
import contextlib
import resource
import time

from tallytest import DEADLINE_S, Client, Cluster

BAD_KEYS = 200000


def answer(s):
    got = b""
    while b"\r\n\r\n" not in got:
        piece = s.recv(65536)
        if not piece:
            break
        got += piece
    return got


def slow(client):
    """Send the headers slowly; the daemon allows ten seconds in total."""
    left = [client.connect() for _ in range(200)]
    deadline, data = time.monotonic() + DEADLINE_S, b"GET /health HTTP/1.1\r\nX: "
    while left:
        assert time.monotonic() < deadline, f"{len(left)} slow requests are still connected"
        for s in list(left):
            s.setblocking(False)
            got = b""
            with contextlib.suppress(ConnectionError):
                s.sendall(data)
                try:
                    got = s.recv(4096)
                except BlockingIOError:
                    continue
            assert not got or b" 408 " in got, got
            left.remove(s)
        data = b"x"
        time.sleep(0.5)  # the pace of the attack


def silent(client):
    """Open thousands of idle connections; active clients are still served."""
    count = min(10000, resource.getrlimit(resource.RLIMIT_NOFILE)[0] - 2000)
    with contextlib.ExitStack() as idle:
        for _ in range(count):
            idle.enter_context(client.connect())
        assert client.get("ping")["status"] == "ok"


def bombs(client):
    """Send too many headers, oversized headers and oversized bodies."""
    many = b"".join(b"X-%d: y\r\n" % i for i in range(1000))
    cases = [(b"GET / HTTP/1.1\r\n" + many + b"\r\n", b" 431 "),
             (b"GET / HTTP/1.1\r\nX: " + b"x" * 1000000, b" 431 "),
             (b"GET /" + b"x" * 1000000, b" 431 "),
             (b"POST /db/api/v1/set HTTP/1.1\r\nHost: x\r\n"
              b"Content-Length: 1000000000000\r\n\r\n", b" 4"),
             (b"POST /db/api/v1/set HTTP/1.1\r\nHost: x\r\n"
              b"Transfer-Encoding: chunked\r\n\r\nffffffff\r\n", b" 4"),
             (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" * 100, b" 400 ")]
    for _ in range(200):
        for data, want in cases:
            s = client.connect()
            try:
                s.sendall(data)
                got = answer(s)
            except ConnectionError:  # the daemon responded and closed
                got = want
            assert want in got.split(b"\r\n")[0], data[:60]
            s.close()


def bad_keys(client):
    """Send invalid API keys in batches of 100; all must be refused."""
    one = (b"GET /db/api/v1/get?key=a HTTP/1.1\r\nHost: x\r\n"
           b"Authorization: Bearer tally_%043d\r\n\r\n")
    s = client.connect()
    first = lost = 0
    while first < BAD_KEYS:
        got = b""
        try:
            s.sendall(b"".join(one % (first + i) for i in range(100)))
            while got.count(b"TALLY_EAUTH") < 100:
                piece = s.recv(1 << 20)
                if not piece:
                    raise ConnectionError
                got += piece
            first += 100
        except ConnectionError:  # it has given way to the silent connections
            s = client.connect()
            lost += 1
        assert b"HTTP/1.1 2" not in got, "an invalid key was accepted"
        assert lost <= 100, "the connection is lost all the time"


def test_concurrent_attacks_disturb_no_one(sandbox):
    # Longer than a stall of a busy machine, but shorter than the attacks.
    cluster = Cluster(sandbox, 3, "--listen-public", "127.0.0.1:0",
                      config={"raft": {"election_timeout_ms": 5000}}).start()
    leader = cluster.leader()
    follower = cluster.others(leader)[-1]
    key, before = leader.create_key(), leader.api.get("/cluster")
    writes = 0
    while writes <= 10:  # only writes during the attacks count
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            attacks = [pool.submit(attack, Client(leader.url(), key=key))
                       for attack in (slow, silent, bombs, bad_keys)]
            while concurrent.futures.wait(attacks, timeout=0.05).not_done:
                writes += 1
                follower.tally("set", f"n{writes}", writes)
                assert leader.tally("get", f"n{writes}").out == str(writes)
        for attack in attacks:
            attack.result()
    after = leader.api.get("/cluster")
    assert (after["leader"], after["term"]) == (before["leader"], before["term"])
    assert leader.metric("tally_auth_failures_total") >= 10000
