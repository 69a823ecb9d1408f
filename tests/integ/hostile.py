# SPDX-License-Identifier: Apache-2.0
# hostile.py PUBLIC KEYFILE: run concurrent attacks with endless headers, idle
# connections, oversized requests, unauthenticated bodies and TOKENS (200000)
# invalid API keys. Failures are reported on standard error.
import os
import resource
import socket
import sys
import threading
import time

host, port = sys.argv[1].rsplit(":", 1)
where = host, int(port)
key = open(sys.argv[2]).read().strip()
tokens = int(os.environ.get("TOKENS", "200000"))
soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
idle = min(10000, hard - 2000)
wrong = []


def connect():
    return socket.create_connection(where, timeout=60)


def answer(s):
    got = b""
    while b"\r\n\r\n" not in got:
        piece = s.recv(65536)
        if not piece:
            break
        got += piece
    return got


def slow():
    """Send the headers slowly; the daemon allows ten seconds in total."""
    all = [connect() for _ in range(200)]
    begin = time.monotonic()
    for s in all:
        s.sendall(b"GET /health HTTP/1.1\r\nX: ")
    left = list(all)
    while left and time.monotonic() - begin < 60:
        time.sleep(0.5)  # the pace of the attack
        for s in list(left):
            try:
                s.sendall(b"x")
                s.setblocking(False)
                got = s.recv(4096)
                s.setblocking(True)
            except BlockingIOError:
                s.setblocking(True)
                continue
            except OSError:
                got = b""
            if got and b" 408 " not in got:
                wrong.append(f"a slow head got {got[:80]}")
            left.remove(s)
    if left:
        wrong.append(f"{len(left)} slow heads after a minute")


def silent():
    """Open thousands of idle connections; active clients are still served."""
    all = []
    for _ in range(idle):
        all.append(connect())
    s = connect()
    s.sendall(f"GET /db/api/v1/ping HTTP/1.1\r\nHost: x\r\n"
              f"Authorization: Bearer {key}\r\n\r\n".encode())
    if b" 200 " not in answer(s):
        wrong.append("nobody is served beside the silent ones")
    for s in all:
        s.close()


def bombs():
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
            s = connect()
            try:
                s.sendall(data)
                got = answer(s)
            except ConnectionError:  # the daemon responded and closed
                got = want
            if want not in got.split(b"\r\n")[0]:
                wrong.append(f"{data[:60]} got {got[:80]}")
                return
            s.close()


def bad_keys():
    """Send invalid API keys in batches of 100; all must be refused."""
    one = (b"GET /db/api/v1/get?key=a HTTP/1.1\r\nHost: x\r\n"
           b"Authorization: Bearer tally_%043d\r\n\r\n")
    s = connect()
    first = lost = 0
    while first < tokens:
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
            s = connect()
            lost += 1
        if b"HTTP/1.1 2" in got:
            wrong.append("a bad key was good")
            return
        if lost > 100:
            wrong.append("the connection of bad keys is lost all the time")
            return


threads = [threading.Thread(target=t) for t in (slow, silent, bombs, bad_keys)]
for t in threads:
    t.start()
for t in threads:
    t.join()
print("\n".join(wrong), file=sys.stderr)
sys.exit(bool(wrong))
