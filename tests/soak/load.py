# SPDX-License-Identifier: Apache-2.0
"""The clients of the soak test. Each owns a bounded set of names, and so knows exactly what
every read must return, through any node and after any fault."""
import errno
import fcntl
import http.client
import json
import os
import random
import threading
import time
import uuid

from tallytest import RAW, Client, tally, wait_for
from tallytest.mount import LINUX

CONNECTION_ERRORS = OSError, http.client.HTTPException
RETRY_S = 0.2
VALUE_BYTES = 4000
# Older kernels make a mount retain the names that other clients remove until memory is short.
KERNEL_PRUNES_NAMES = LINUX >= (6, 18)


class Worker(threading.Thread):
    """Calls step() `rate` times a second. `error` is the exception that ended it."""
    rate = 1

    def __init__(self, system):
        super().__init__(name=type(self).__name__.lower(), daemon=True)
        self.system, self.random = system, random.Random(f"{system.seed} {self.name}")
        self.clients = [Client(url, key=system.key) for url in system.urls]
        self.steps, self.error, self.stopping = 0, None, threading.Event()

    def run(self):
        try:
            while not self.stopping.wait(1 / self.rate):
                self.step()
                self.steps += 1
        except Exception as error:
            self.error = error
            raise

    def call(self, method, target, body=None, accept=(200,), **headers):
        """Try random nodes until one gives a result. A write takes effect only once."""
        if method != "GET":
            headers["Idempotency_Key"] = uuid.uuid4().hex

        def attempt():
            try:
                response = self.random.choice(self.clients).request(method, target, body, **headers)
                if response.status not in (503, 504):
                    return response
            except CONNECTION_ERRORS:
                pass
            return time.sleep(RETRY_S)

        response = wait_for(attempt, f"a response to {target}")
        assert response.status in accept, response
        return response

    def text(self, size):
        return self.random.randbytes(size // 2).hex()

    def verify(self, node):
        """After the load has stopped, check that the node has what this worker wrote."""


class Keys(Worker):
    """Replaces and deletes values in transactions, which return the previous value."""
    rate = 12

    def __init__(self, system):
        super().__init__(system)
        self.values = {f"keys/{n % 10}/{n}": None for n in range(100)}

    def step(self):
        key = self.random.choice(list(self.values))
        value = self.text(VALUE_BYTES) if self.steps % 10 else None
        change = {"op": "set", "value": value} if value else {"op": "delete"}
        steps = [{"op": "get", "key": key}]
        if value or self.values[key]:
            steps.append({"key": key, **change})
        old = self.call("POST", "txn", {"then": steps}).json["results"][0].get("data")
        assert old == self.values[key], f"{key} had a wrong value"
        self.values[key] = value
        new = self.call("GET", f"get?key={key}", accept=(200, 404)).json.get("data")
        assert new == value, f"{key} has a wrong value"

    def verify(self, node):
        for key, value in self.values.items():
            assert node.api.request("GET", f"get?key={key}").json.get("data") == value, key


class Blobs(Worker):
    """Replaces small blobs, and sometimes one of two chunks."""

    def __init__(self, system):
        super().__init__(system)
        self.blobs = {}

    def step(self):
        key, size = (f"small-{self.steps % 8}", 60000) if self.steps % 30 else ("large", 4300000)
        self.blobs[key] = self.random.randbytes(size)
        self.call("PUT", f"blob/set?key={key}", self.blobs[key], Content_Type=RAW)
        assert self.call("GET", f"blob/get?key={key}").body == self.blobs[key], f"{key} is wrong"

    def verify(self, node):
        for key, content in self.blobs.items():
            assert node.api.request("GET", f"blob/get?key={key}").body == content, key


class Expiry(Worker):
    """Writes keys and cache entries under ever new names, which only their TTL removes.
    Each step uses new connections, and abandons a request."""
    rate = 3

    def step(self):
        for space in "", "cache/":
            self.call("POST", f"{space}set", {"key": f"ttl/{self.steps}", "value": "v", "ttl": 5})
        self.call("GET", f"get?key=ttl/{self.steps - 60 * self.rate}", accept=(404,))
        for client in self.clients:
            client.close()
        client = self.random.choice(self.clients)
        request = self.random.choice([client.encode("GET", "watch?prefix=ttl/"),
                                      client.encode("POST", "set", "x" * 1000)[:-500]])
        try:
            with client.connect() as connection:
                connection.sendall(request)
        except ConnectionError:
            pass  # the node is down


class Publisher(Worker):
    """Counts in a key and in a topic."""
    rate = 4

    def step(self):
        number = self.steps + 1
        response = self.call("POST", "bump", {"key": "count", "value": 1})
        assert int(response.json["data"]) == number, response
        self.call("POST", "events", {"topic": "count", "data": number})

    def verify(self, node):
        assert int(node.api.get("get?key=count")["data"]) == self.steps
        assert node.api.get("events?topic=count&limit=10000")["events"][-1]["data"] == self.steps


class Watcher(Worker):
    """Must receive each number of the Publisher once and in order. It moves to another node
    after 50 lines, or when its stream ends."""
    rate = 5
    target, cursor, number = "watch?prefix=count", "revision", "version"

    def __init__(self, system):
        super().__init__(system)
        self.received = 0
        self.position = system.revision

    def step(self):
        client = self.random.choice(self.clients)
        try:
            stream = client.stream(f"{self.target}&progress=1000&from={self.position}")
        except (*CONNECTION_ERRORS, AssertionError):
            return  # verify() fails if this persists
        with stream:
            for _ in range(50):
                try:
                    line = stream.readline()
                except CONNECTION_ERRORS:
                    return
                if not line.endswith(b"\n") or self.stopping.is_set():
                    return
                self.receive(json.loads(line))

    def receive(self, line):
        if line.get("op") != "progress":
            assert line.get(self.number) == self.received + 1, f"{line} after {self.received}"
            self.received += 1
        self.position = line.get(self.cursor, self.position)

    def verify(self, node):
        assert self.received == int(node.api.get("get?key=count")["data"])


class Subscriber(Watcher):
    target, cursor, number = "events/subscribe?topic=count", "sequence", "data"

    def __init__(self, system):
        super().__init__(system)
        self.position = 0


class Locks(Worker):
    """Competes for a lock with the mount. The winner also holds `witness`."""
    rate = 2
    witness = threading.Lock()

    def step(self):
        session = self.call("POST", "lock/open", {"ttl": 120}).json["session"]
        response = self.call("POST", "lock/acquire", {"key": "lock", "session": session},
                             accept=(200, 409))
        if response.status == 200:
            assert self.witness.acquire(blocking=False), "the lock has two holders"
            self.call("POST", "set", {"key": "fenced", "value": session},
                      X_Tally_Fence=f"{session}:{response.json['ino']}")
            self.witness.release()
        self.call("POST", "lock/release", {"session": session})


class Files(Worker):
    """Uses the mount: replaces files through ever new names, lists, locks, and lists the
    names that Expiry creates."""
    rate = 3

    def __init__(self, system):
        super().__init__(system)
        self.root, self.files = system.mount.path, {}
        for space in "keys", "blobs":
            (self.root / space / "files").mkdir()

    def step(self):
        space = "keys" if self.steps % 4 else "blobs"
        path = self.root / space / "files" / str(self.random.randrange(10))
        self.files[path] = self.random.randbytes(2000)
        wait_for(lambda: self.replace(path), f"the mount to store {path}")
        assert path.read_bytes() == self.files[path], f"{path} is wrong"
        assert set(path.parent.iterdir()) == {p for p in self.files if p.parent == path.parent}
        if KERNEL_PRUNES_NAMES:
            list(self.root.glob("keys/ttl/*"))

    def replace(self, path):
        """Return whether it succeeded, which it need not while there is no leader."""
        try:
            with open(self.root / "keys/lock", "a") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                assert Locks.witness.acquire(blocking=False), "the lock has two holders"
                try:
                    new = path.with_name(f"new-{self.steps}")
                    new.write_bytes(self.files[path])
                    os.replace(new, path)
                finally:
                    Locks.witness.release()
            return True
        except OSError as error:
            if error.errno not in (errno.EROFS, errno.ETIMEDOUT):
                raise
            return time.sleep(RETRY_S)

    def verify(self, node):
        for path, content in self.files.items():
            route = "blob/get" if path.parent.parent.name == "blobs" else "get"
            response = node.api.request("GET", f"{route}?key=files/{path.name}", Accept=RAW)
            assert response.body == content, path


class Rollouts(Worker):
    """Publishes versions for the mirrors. Their health check rejects every fourth one."""
    rate = 0.2

    def step(self):
        files = {"version": str(self.steps), "conf/data": self.text(10000),
                 "health": "bad" if self.steps % 4 == 3 else "good"}
        self.call("POST", "txn", {"then": [{"op": "set", "key": f"site/{name}", "value": value}
                                           for name, value in files.items()]})
        if files["health"] == "good":
            self.installed = files
        else:
            wait_for(lambda: self.is_halted() or time.sleep(1), "the rollout to halt")
        wait_for(lambda: self.is_installed() or time.sleep(0.5), f"version {self.steps}")
        if self.steps % 40 == 0:  # After 64 halts in a day, the rollout would count as paused.
            wait_for(lambda: self.rollout("resume").status == 0 or time.sleep(1), "a resumption")

    def rollout(self, *verb):
        return tally("-s", self.system.cluster.sockets, "rollout", *verb, "site", status=None)

    def is_halted(self):
        result = self.rollout()
        return result.status == 1 and "halted" in result.out

    def is_installed(self):
        try:
            return all((mirror / name).read_text() == value
                       for mirror in self.system.mirrors for name, value in self.installed.items())
        except FileNotFoundError:
            return False


WORKERS = Keys, Blobs, Expiry, Publisher, Watcher, Subscriber, Locks, Files, Rollouts
