# SPDX-License-Identifier: Apache-2.0
"""A program that uses the Python module, for test_network.py; see network_client.c."""
import json
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import tallyfs

LARGE, FORKS, THREADS, CHILD_LIMIT_S = 1000000, 100, 3, 60
if "TEST_TALLY_IN_ORDER" in os.environ:
    tallyfs._shuffle = list
db = tallyfs.Client(timeout=int(sys.argv[1]))


def transfer(key):
    db.set(key, bytes(LARGE))
    return len(db.get(key))


def read_until(done):
    while not done.is_set():
        with tallyfs.Client() as own:
            assert own.get("dir/a") == db.get("dir/a") == b"dir/a"


def run_child(key):
    try:
        signal.alarm(CHILD_LIMIT_S)
        assert db.get("dir/b") == b"dir/b"
        db.bump(key)
        db.close()
        os._exit(0)
    finally:
        os._exit(1)


def wait_in_signal_handlers():
    """As at a shutdown, a handler waits for a thread that has its own client."""
    with ThreadPoolExecutor(1) as pool, tallyfs.Client() as own:
        results = []
        previous = signal.signal(signal.SIGALRM, lambda *_: results.append(
            pool.submit(own.get, "dir/b").result(CHILD_LIMIT_S)))
        for count in range(100):
            signal.setitimer(signal.ITIMER_REAL, 0.002)
            while len(results) == count:
                db.get("dir/a")
        signal.signal(signal.SIGALRM, previous)


def bump_in_children(key):
    wait_in_signal_handlers()
    done = threading.Event()
    with db.lock(key, ttl=300), ThreadPoolExecutor(THREADS) as pool:
        readers = [pool.submit(read_until, done) for _ in range(THREADS)]
        try:
            for _ in range(FORKS):
                if os.fork() == 0:
                    run_child(key)
                assert os.wait()[1] == 0
        finally:
            done.set()
        for reader in readers:
            reader.result()
    return FORKS


COMMANDS = {"bump": db.bump, "list": lambda prefix: list(db.names(prefix)), "transfer": transfer,
            "fork": bump_in_children}
for command, name in map(str.split, sys.stdin):
    try:
        print("ok", json.dumps(COMMANDS[command](name)), flush=True)
    except tallyfs.Error as error:
        print("error", error, flush=True)
