# SPDX-License-Identifier: Apache-2.0
# tcp.py ADDRESS SOCKET: raw connections to a tallyd whose max_conns is 2.
import errno
import socket
import sys
import time

host, port = sys.argv[1].rsplit(":", 1)


def tcp():
    s = socket.create_connection((host, int(port)), timeout=20)
    return s


def unix():
    s = socket.socket(socket.AF_UNIX)
    s.settimeout(20)
    s.connect(sys.argv[2])
    return s


def head(s):
    got = b""
    while b"\r\n\r\n" not in got:
        piece = s.recv(65536)
        if not piece:
            break
        got += piece
    return got.split(b"\r\n")[0]


def room(first, last=None):
    """Send bytes on a new connection and return the response. Retry while the
    daemon still counts earlier connections against max_conns: it then responds
    with 503 or, if it is already refusing others, closes the connection."""
    end = time.monotonic() + 60
    while True:
        with tcp() as s:
            try:
                s.sendall(first)
                if last is not None:
                    s.shutdown(last)
                line = head(s)
            except OSError as e:
                if e.errno not in (errno.ECONNRESET, errno.ENOTCONN, errno.EPIPE):
                    raise
                line = b""
        refused = not line or line.startswith(b"HTTP/1.1 503 ")
        if not refused or time.monotonic() > end:
            return line


def ask(s):
    s.sendall(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n")
    line = head(s)
    assert line == b"HTTP/1.1 200 OK", line


# Keep-alive and pipelining, with the request sent in pieces.
a = tcp()
ask(a)
for byte in b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n":
    a.sendall(bytes([byte]))
assert head(a) == b"HTTP/1.1 200 OK"

# With one TCP and one socket connection open, a third is refused.
b = unix()
ask(b)
for kind in tcp, unix:
    c = kind()
    assert head(c).startswith(b"HTTP/1.1 503 "), kind
    c.close()
b.close()

# Input that is not HTTP is rejected.
line = room(b"\x16\x03\x01 hello\r\n\r\n")
assert line.startswith(b"HTTP/1.1 400 "), line

# A half-closed connection still receives its response.
line = room(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n", socket.SHUT_WR)
assert line == b"HTTP/1.1 200 OK", line
ask(a)
a.close()
