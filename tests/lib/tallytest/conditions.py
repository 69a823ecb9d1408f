# SPDX-License-Identifier: Apache-2.0
"""The conditions that generated tests draw; see "Conditions" in doc/dev/TESTING.md."""
import os
import sys

from .mount import CHUNK, VALUE_MAX
from .process import SOURCE, require, run
from .wait import wait_for

# Root and a user on the socket; over TLS an ordinary API key, one with an owner, and another
# tenant's. Only root can act as a second user.
CLIENTS = ["root", "key", "tenant"] + ["user", "owner"] * (os.geteuid() == 0)
NODES = ["alone", "leader", "follower", "standby"]
STORES = ["disk", "s3"]
FORCED_WAITS = [0, 50, 100]  # percent
BLOCK = 4096


def deal(rng, count, **choices):
    """Return `count` dicts with one value of each list in `choices`. They are dealt from shuffled
    decks, so that a short run meets every value, and the seed decides their combinations."""
    decks = {name: [value for _ in range(count) for value in rng.sample(values, len(values))]
             for name, values in choices.items()}
    return [{name: deck[n] for name, deck in decks.items()} for n in range(count)]


def draw_size(rng, space):
    """Return a size or an offset that the namespace permits, at or near a boundary."""
    weights = {0: 8, 512: 2, BLOCK: 6, 16 * BLOCK: 4, VALUE_MAX: 1}
    if space == "blobs":
        weights |= {CHUNK: 1.5, 2 * CHUNK: 0.5}
    boundary, = rng.choices(list(weights), weights.values())
    size = abs(boundary + rng.choice((-1, 0, 1, rng.randint(-100, 100), rng.randint(0, 3000))))
    return size if space == "blobs" else min(size, VALUE_MAX)


def contents(rng, mark, size):
    """Return text that no node has stored, unless it is very short. Each line names its writer,
    such as a tenant. Lines have an odd length, so that a misplaced block or chunk differs."""
    line = f"{mark} {rng.getrandbits(64):016x} "
    line = (line.ljust(len(line) // 2 * 2 + 2, ".") + "\n").encode()
    return (line * (size // len(line) + 1))[:size]


def start_s3(sandbox):
    """Start MinIO with the bucket "tally", and return the environment that selects it."""
    require("minio", "curl")
    address = f"127.0.0.1:{sandbox.free_port()}"
    env = {"AWS_ENDPOINT_URL": f"http://{address}", "AWS_REGION": "us-east-1",
           "AWS_ACCESS_KEY_ID": "test-user", "AWS_SECRET_ACCESS_KEY": "test-secret",
           "AWS_ENDPOINT_URL_S3": None, "AWS_SESSION_TOKEN": None, "no_proxy": "127.0.0.1"}
    sandbox.spawn("minio", "server", "--address", address, sandbox.dir / "bucket", log="minio",
                  env={"HOME": sandbox.dir, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
                       "MINIO_ROOT_USER": "test-user", "MINIO_ROOT_PASSWORD": "test-secret"})
    wait_for(lambda: not run("curl", "-fsS", "-XPUT", "--aws-sigv4", "aws:amz:us-east-1:s3",
                             "-u", "test-user:test-secret", f"http://{address}/tally",
                             env=env, status=None).status, "the bucket")
    return env


def start_s3_proxy(sandbox, env):
    """Put s3_proxy.py in front of the server of `env`, and return the environment that selects it.
    The sandbox's file "fault" makes it misbehave."""
    port = sandbox.free_port()
    sandbox.spawn(sys.executable, SOURCE / "tests/lib/s3_proxy.py", port,
                  env["AWS_ENDPOINT_URL"].rpartition(":")[2], sandbox.dir, log="proxy")
    wait_for(lambda: run("ss", "-Htln", f"sport = :{port}").out, "the proxy")
    return env | {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}"}


def node_environment(sandbox, store, forced_waits):
    """Return the environment for the nodes of one cluster, and start what they need."""
    env = {"TEST_FORCED_WAITS": forced_waits}
    if store == "s3":
        env |= {**start_s3(sandbox), "TALLY_BLOBS_BACKEND": "s3",
                "TALLY_BLOBS_S3": "s3://tally/blobs"}
    return env
