# SPDX-License-Identifier: Apache-2.0
"""usage: intruder.py ADDRESS PORT RECORD SECONDS

An attacker without the cluster secret: sends garbage, replays RECORD (written
by `wire`) and opens idle connections. Fails if the node sends more than its
single response to a replayed ClientHello."""
import os
import socket
import struct
import sys
import time

# ServerHello, EncryptedExtensions and Finished; no application data.
RESPONSE_MAX = 256


def streams(path, port):
    """The bytes that each connection sent to the port, in order."""
    data = open(path, "rb").read()
    out = {}
    at = 0
    while at + 2 <= len(data):
        n, = struct.unpack_from("<H", data, at)
        packet = data[at + 2:at + 2 + n]
        at += 2 + n
        ip = (packet[0] & 15) * 4
        if len(packet) < ip + 20 or packet[9] != 6:
            continue
        source, dest, seq = struct.unpack_from(">HHI", packet, ip)
        payload = packet[ip + (packet[ip + 12] >> 4) * 4:]
        if dest == port and payload:
            out.setdefault((packet[12:16], source), {})[seq] = payload
    return [b"".join(s[k] for k in sorted(s)) for s in out.values()]


def say(address, data):
    """Return all bytes received until the peer closes."""
    s = socket.create_connection(address, 120)
    got = b""
    try:
        s.sendall(data)
        while len(got) < 1 << 20:
            more = s.recv(65536)
            if not more:
                break
            got += more
    except ConnectionError:
        pass
    s.close()
    return got


def main():
    address = (sys.argv[1], int(sys.argv[2]))
    recorded = streams(sys.argv[3], address[1])
    end = time.monotonic() + float(sys.argv[4])
    assert recorded, "nothing was recorded"
    silent = []
    counts = {"garbage": 0, "replayed": 0, "responses": 0, "silent": 0}
    while time.monotonic() < end:
        for data in (b"GET / HTTP/1.1\r\n\r\n" * 10, bytes(3) + os.urandom(100),
                     b"\x16\3\1\0\x64\1\0\0\x60" + os.urandom(96),
                     os.urandom(100000)):
            got = say(address, data)
            counts["garbage"] += 1
            assert got == b"", f"{len(got)} bytes for garbage: {got[:16]}"
        for stream in recorded[:10]:
            got = say(address, stream)
            counts["replayed"] += 1
            counts["responses"] += bool(got)
            assert len(got) <= RESPONSE_MAX, f"{len(got)} bytes to a replay"
            torn = bytearray(stream[:5 + int.from_bytes(stream[3:5], "big")])
            torn[-1] ^= 1
            assert say(address, bytes(torn)) == b"", "a response to a corrupted handshake"
        try:
            silent.append(socket.create_connection(address, 1))
            silent[-1].send(recorded[0][:10])
            counts["silent"] += 1
        except OSError:
            pass
    print("intruder:", counts)
    assert counts["replayed"] > 0


main()
