#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""usage: ws.py SOCKET TARGET COUNT

A WebSocket client (RFC 6455) of its own, so that the daemon is not checked with
the library that it uses. Prints COUNT messages, one a line, has a ping answered,
and closes; "ready" on standard error says that it is connected.
"""
import base64
import hashlib
import os
import socket
import struct
import sys

GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
TEXT, CLOSE, PING, PONG = 1, 8, 9, 10


def connect(path, target):
    """Perform the handshake and return the stream."""
    sock = socket.socket(socket.AF_UNIX)
    sock.settimeout(30)
    sock.connect(path)
    key = base64.b64encode(os.urandom(16))
    sock.sendall(
        b"GET " + target.encode() + b" HTTP/1.1\r\nHost: tally\r\n"
        b"Connection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n"
        b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: " + key + b"\r\n\r\n")
    stream = sock.makefile("rb")
    status = stream.readline()
    assert status.startswith(b"HTTP/1.1 101 "), status + stream.read(1000)
    headers = dict(line.lower().split(b": ", 1)
                   for line in iter(stream.readline, b"\r\n"))
    want = base64.b64encode(hashlib.sha1(key + GUID).digest())
    assert headers[b"sec-websocket-accept"].strip() == want.lower(), headers
    assert b"transfer-encoding" not in headers, headers
    return sock, stream


def send(sock, opcode, payload):
    mask = os.urandom(4)
    body = bytes(b ^ mask[i % 4] for i, b in enumerate(payload))
    sock.sendall(bytes([0x80 | opcode, 0x80 | len(payload)]) + mask + body)


def receive(stream):
    """Return the next frame. The daemon never fragments messages."""
    first, length = stream.read(2)
    assert first & 0x80 and not length & 0x80, (first, length)
    if length == 126:
        length, = struct.unpack(">H", stream.read(2))
    elif length == 127:
        length, = struct.unpack(">Q", stream.read(8))
    return first & 0x0f, stream.read(length)


def main():
    sock, stream = connect(sys.argv[1], sys.argv[2])
    print("ready", file=sys.stderr, flush=True)
    left = int(sys.argv[3])
    while left:
        opcode, payload = receive(stream)
        if opcode == TEXT:
            print(payload.decode(), flush=True)
            left -= 1
    send(sock, TEXT, b"nobody listens")
    send(sock, PING, b"hello")
    while receive(stream) != (PONG, b"hello"):
        pass
    send(sock, CLOSE, struct.pack(">H", 1000))
    while receive(stream)[0] != CLOSE:
        pass
    assert stream.read() == b"", "bytes behind the close"


main()
