# SPDX-License-Identifier: Apache-2.0
# tls.py PORT PID: send TLS traffic that a network or an attacker can produce,
# but client libraries do not. PID is the daemon's.
import re
import socket
import ssl
import sys
import time

port, pid = int(sys.argv[1]), sys.argv[2]


class Client:
    def __init__(self):
        self.sock = socket.create_connection(("127.0.0.1", port), timeout=20)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        context = ssl.create_default_context()
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        self.came, self.go = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.came, self.go)

    def step(self, what, *args):
        """Complete the handshake."""
        while True:
            try:
                got = what(*args)
                self.sock.sendall(self.go.read())
                return got
            except ssl.SSLWantReadError:
                self.sock.sendall(self.go.read())
                self.came.write(self.sock.recv(65536))


def queues(local, remote):
    """Count the bytes that are unacknowledged or that the daemon has not read."""
    with open("/proc/net/tcp", encoding="ascii") as f:
        rows = [line.split() for line in f][1:]
    return [[int(n, 16) for n in r[4].split(":")] for r in rows
            if int(r[1].split(":")[1], 16) == local
            and int(r[2].split(":")[1], 16) == remote][0]


def wait_until_read(sock):
    mine, until = sock.getsockname()[1], time.monotonic() + 20
    while queues(mine, port)[0] or queues(port, mine)[1]:
        assert time.monotonic() < until


def resident():
    with open(f"/proc/{pid}/status", encoding="ascii") as f:
        return int(re.search(r"VmRSS:\s*(\d+)", f.read())[1]) * 1024


# Split the ClientHello so that the second part resembles an HTTP method.
c = Client()
hello = b""
while not re.search(rb"[A-Z]", hello[100:]):
    c = Client()
    try:
        c.tls.do_handshake()
    except ssl.SSLWantReadError:
        hello = c.go.read()
at = 100 + re.search(rb"[A-Z]", hello[100:]).start()
c.sock.sendall(hello[:at])
wait_until_read(c.sock)  # otherwise the parts would be merged
c.sock.sendall(hello[at:])
c.step(c.tls.do_handshake)
c.step(c.tls.write, b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
assert c.step(c.tls.read, 1000).startswith(b"HTTP/1.1 200")

# A client continues to send after close_notify.
try:
    c.tls.unwrap()
except ssl.SSLWantReadError:
    pass
c.sock.sendall(c.go.read())
before = resident()
try:
    for _ in range(1000):
        c.sock.sendall(bytes(100000))
except OSError:
    pass  # closing the connection is also correct
if resident() - before > 40 << 20:
    sys.exit(f"the daemon buffered {resident() - before} unread bytes")
