# SPDX-License-Identifier: Apache-2.0
# stop.py SOCKET backup|everything: start that work, print "ready", and wait until the
# daemon has closed every connection.
import os
import socket
import sys

from sock import RAW, V1, Connection


def fill(path):
    c = Connection(path)
    for i in range(100):
        c.ask("PUT", f"set?key=fill/{i}", os.urandom(500000),
              Content_Type=RAW)


def begin(path, method, target, body=b""):
    """Send a request without waiting for the response."""
    s = socket.socket(socket.AF_UNIX)
    s.settimeout(30)
    s.connect(path)
    s.sendall(f"{method} {V1}{target} HTTP/1.1\r\nHost: tally\r\n"
              f"Content-Length: {len(body)}\r\n\r\n".encode() + body)
    return s


def begin_async_backup(path):
    status, answer, _ = Connection(path).ask("POST", "backups",
                                             b'{"async":true}')
    if status != 202:
        sys.exit(f"backups: {status} {answer}")


def drain(s):
    """Read until end of file."""
    try:
        while s.recv(1 << 20):
            pass
    except ConnectionResetError:
        pass


def main(path, what):
    fill(path)
    under_way = []
    if what == "everything":
        status, answer, _ = Connection(path).ask("POST", "backups", b"{}")
        if status != 200:
            sys.exit(f"backups: {status} {answer}")
        under_way += [
            begin(path, "GET", "backups/latest/data"),
            begin(path, "GET", "backups/latest/verify"),
            begin(path, "GET", "backups/latest/verify"),
            begin(path, "GET", "watch?prefix="),
            begin(path, "GET", "get?key=fill/1&min_revision=1000000"),
            begin(path, "PUT", "set?key=a", b'{"key":"a","value":"1"}'),
        ]
    begin_async_backup(path)
    print("ready", flush=True)
    for s in under_way:
        drain(s)


main(sys.argv[1], sys.argv[2])
