# SPDX-License-Identifier: Apache-2.0
"""The jobs of test_lock_workload.py that use descriptors, as programs other than shells do.

A job opens a file before its lock, after it, or both. Under the lock it makes random calls, each
on the mount and on a local twin of the file, and the results must be equal. Unlike test_model.py,
other jobs meanwhile open the file and take locks on the same mounts."""
import contextlib
import fcntl
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor

from drawn import brief, can_write, draw_call, range_lock

from tallytest.conditions import contents, draw_size
from tallytest.files import get, opened, put

FLAGS = [os.O_RDONLY, os.O_WRONLY, os.O_RDWR, os.O_RDWR, os.O_RDWR | os.O_APPEND]
WORKERS, JOBS_MIN = 4, 10


class SharedFile:
    """A file that these mounts of a tenant share. Its lock is on itself or on another file."""

    def __init__(self, rng, tenant, mounts, space, name):
        self.tenant, self.mounts, self.space, self.name = tenant, mounts, space, f"{space}/{name}"
        self.lock = rng.choice((fcntl.flock, range_lock))
        self.lock_name = rng.choice((None, None, f"keys/{name}.lock"))
        self.twin = mounts[0].sandbox.write(f"twins/{tenant}/{self.name}", b"")
        self.calls, self.replacements, self.is_in_doubt = [], 0, False
        # Until its next lock, a mount whose node lags may still open the replaced content.
        self.replacements_seen = {mount.name: 0 for mount in mounts}
        for each in filter(None, (self.name, self.lock_name)):
            put(f"{mounts[0]}/{each}", b"", os.O_WRONLY | os.O_CREAT)
            os.chmod(f"{mounts[0]}/{each}", 0o666)

    def compare(self, name, call, local, mounted):
        self.calls.append(f"{name} on {mounted}")
        want, got = brief(call(local)), brief(call(mounted))
        assert got == want or self.is_in_doubt, "\n".join(
            [f"{self.name}: got {got} instead of {want} after", *self.calls[-25:]])

    def run_job(self, rng):
        mount, is_reader = rng.choice(self.mounts), rng.random() < 0.25
        path, replacements = f"{mount}/{self.name}", self.replacements_seen[mount.name]
        with contextlib.ExitStack() as stack:
            def open_pair(choices=FLAGS):
                flags = os.O_RDONLY if is_reader else rng.choice(choices)
                return [stack.enter_context(opened(each, flags)) for each in (self.twin, path)]

            pairs = [open_pair(FLAGS[1:]), *(open_pair() for _ in range(rng.randrange(2)))]
            locked = pairs[0][1]
            if self.lock_name:
                locked = stack.enter_context(opened(f"{mount}/{self.lock_name}", os.O_RDWR))
            self.lock(locked, fcntl.LOCK_SH if is_reader else fcntl.LOCK_EX)
            self.calls.append(f"{mount.name}: {self.lock.__name__} on {locked}, with {pairs}")
            self.replacements_seen[mount.name] = self.replacements
            try:
                for local, fd in pairs if replacements != self.replacements else ():
                    if fd != locked and not can_write(fcntl.fcntl(local, fcntl.F_GETFL)):
                        os.fsync(fd)  # or it would keep the old content
                self.work(rng, pairs, open_pair)
                if rng.random() < 0.2:
                    self.compare("read", get, self.twin, path)
                if not is_reader and rng.random() < 0.1:
                    body = contents(rng, self.tenant, draw_size(rng, self.space))
                    self.compare("replace", lambda each: put(each, body), self.twin, path)
                    self.replacements += 1
                self.lock(locked, fcntl.LOCK_UN)
            except OSError:
                self.is_in_doubt = True  # before the lock is released
                raise

    def work(self, rng, pairs, open_pair):
        for _ in range(rng.randint(1, 6)):
            if rng.random() < 0.15:
                pairs.append(open_pair())
            local, fd = rng.choice(pairs)
            self.compare(*draw_call(rng, self.space, self.tenant, local), local, fd)


def run_jobs(rng, shared, seconds, may_fail):
    """Call this in a process of its own, since starting a program would commit the open blobs."""
    end = time.monotonic() + seconds

    def worker(own_rng):
        count = 0
        while count < JOBS_MIN or time.monotonic() < end:
            count += 1
            with contextlib.suppress(OSError) if may_fail else contextlib.nullcontext():
                own_rng.choice(shared).run_job(own_rng)
        return count

    with ThreadPoolExecutor(WORKERS) as pool:
        count = sum(pool.map(worker, [random.Random(rng.random()) for _ in range(WORKERS)]))
    print(f"{count} jobs of {shared[0].tenant} have used descriptors")
