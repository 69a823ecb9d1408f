# SPDX-License-Identifier: Apache-2.0
"""A random workload for archive_cluster.sh, and its model.

usage: archive_model.py WORK SEED {write | choose COUNT | compare REVISION}

`write` records the revision and the expected state after each operation in
WORK/history. The model uses only the requests, never the daemon's data.
"""
import contextlib
import hashlib
import http.client
import json
import os
import random
import sys
import time

from tallytest import RAW, Client, wait_for

work, seed, mode = sys.argv[1:4]
rng = random.Random(seed)
DIRS = "abcd"


def digest(data):
    return hashlib.sha256(data).hexdigest()[:16]


def send(target, body, request_id):
    """Retry on random nodes until the outcome is known; return the revision."""
    def attempt():
        with contextlib.suppress(OSError, http.client.HTTPException), \
                Client(f"{work}/n{rng.randint(1, 3)}/sock") as c:
            reply = c.request("POST", target, body, Content_Type=RAW, Idempotency_Key=request_id)
            assert reply.status < 300 or reply.status >= 500, reply
            return reply.status < 300 and reply

    return wait_for(attempt, f"a node to accept {target}").json["revision"]


def edited(old):
    """Return a blob after a small change, which may undo an earlier one."""
    new = bytearray(old)
    for kind in rng.sample(("toggle", "scatter", "grow", "truncate"), rng.randint(1, 2)):
        if kind == "toggle":
            new[0] ^= 1
        elif kind == "scatter":
            for at in rng.sample(range(len(new)), 3):
                new[at:at + 8] = rng.randbytes(8)
        elif kind == "grow":
            new += rng.randbytes(rng.randint(1, 500))
        else:
            del new[-rng.randint(1, 200):]
    return bytes(new)


def operation(keys, blobs, ttls):
    """Apply a random operation to the model, and return its request."""
    key = f"{rng.choice(DIRS)}/{rng.randrange(4)}"
    data = rng.randbytes(rng.choice((1, 30, 600)))
    kind = rng.choice("set set ttl expire append append bump delete move "
                      "movedir blob unblob edit edit edit replace".split())
    used = sorted({k[0] for k in keys if k[1] == "/"})
    if "db.new" in blobs and kind != "edit":
        blobs["db"] = blobs.pop("db.new")
        return "fs/rename?space=blobs&from=db.new&to=db", None
    if kind in ("edit", "replace"):
        key = "db" if kind == "edit" else "db.new"
        blobs[key] = edited(blobs.get("db") or rng.randbytes(20000))
        return f"blob/set?key={key}", blobs[key]
    if kind == "expire":
        return f"set?key=short{rng.randrange(9)}&ttl=1", data
    if kind == "bump":
        keys["counter"] = b"%d" % (int(keys.get("counter", 0)) + 1)
        return "bump?key=counter&value=1", None
    if kind == "blob":
        blobs[key] = data
        return f"blob/set?key={key}", data
    if kind == "unblob" and key in blobs:
        del blobs[key]
        return f"blob/delete?key={key}", None
    if kind == "append" and key in keys:
        keys[key] += data
        return f"fs/write?path={key}&mode=append", data
    if kind == "delete" and key in keys:
        del keys[key]
        ttls.discard(key)
        return f"delete?key={key}", None
    moves = {}
    if kind == "move" and key in keys:
        source, to = key, f"{key[0]}/{(int(key[2]) + 1) % 4}"
        moves = {source: to}
    if kind == "movedir" and len(used) > 1:
        source, to = rng.sample(used, 2)
        moves = {k: (to if k[0] == source else source) + k[1:]
                 for k in keys if k[1] == "/" and k[0] in (source, to)}
    if moves:
        moved = {new: (keys.pop(old), old in ttls) for old, new in moves.items()}
        ttls -= moves.keys() | moved.keys()
        for new, (value, has_ttl) in moved.items():
            keys[new] = value
            ttls |= {new} if has_ttl else set()
        exchange = "&exchange=1" if kind == "movedir" else ""
        return f"fs/rename?from={source}&to={to}{exchange}", None
    keys[key] = data
    (ttls.add if kind == "ttl" else ttls.discard)(key)
    return f"set?key={key}" + ("&ttl=86400" if kind == "ttl" else ""), data


def write():
    keys, blobs, ttls = {}, {}, set()
    with open(f"{work}/history", "w", buffering=1) as history:
        for number in range(sys.maxsize):
            if os.path.exists(f"{work}/stop"):
                return
            request = operation(keys, blobs, ttls)
            revision = send(*request, f"op{number}")
            if rng.random() < 0.2:
                assert send(*request, f"op{number}") == revision, request
            print(json.dumps({
                "revision": revision, "ttls": sorted(ttls),
                "keys": {k: digest(v) for k, v in keys.items()},
                "blobs": {k: digest(v) for k, v in blobs.items()}}), file=history)
            time.sleep(0.01)


def read_history():
    with open(f"{work}/history") as history:
        return [json.loads(line) for line in history]


def compare(revision):
    c = Client(os.environ["TALLY_SOCKET"])
    want = [s for s in read_history() if s["revision"] <= revision][-1]

    def get(target, **headers):
        return c.expect(200, "GET", target, **headers).body

    def contents(listing, read):
        names = json.loads(get(listing + "?limit=10000"))["data"]
        return {k: digest(get(read + k, Accept=RAW)) for k in names
                if not k.startswith(("short", "big"))}

    got = {"revision": want["revision"],
           "keys": contents("iterate/prefix", "get?key="),
           "blobs": contents("blob/iterate/prefix", "blob/get?key=")}
    got["ttls"] = sorted(k for k in got["keys"] if json.loads(
        get("fs/stat?path=" + k, Accept="application/json")).get("expires_at_ms"))
    assert got == want, f"revision {revision}:\n{got}\n{want}"


if mode == "write":
    write()
elif mode == "choose":
    states = read_history()
    for _ in range(int(sys.argv[4])):
        print(rng.randint(states[0]["revision"], states[-1]["revision"]))
else:
    compare(int(sys.argv[4]))
