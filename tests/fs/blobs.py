# SPDX-License-Identifier: Apache-2.0
# blobs.py BLOB COPY SEED: apply the same random writes, truncations and reads
# to a blob and a local file, mostly near chunk boundaries, and compare the
# results.
import os
import random
import sys

CHUNK = 4 << 20
HOW = [os.O_RDWR, os.O_WRONLY, os.O_WRONLY | os.O_TRUNC]


def near(rng, size):
    """Return an offset near a chunk boundary or the end of the file."""
    base = rng.choice([0, CHUNK, 2 * CHUNK, size])
    return max(0, base + rng.randrange(-3000, 3000))


def same(a, b, offset, length, what):
    x = os.pread(a, length, offset)
    y = os.pread(b, length, offset)
    if x != y:
        sys.exit(f"{what}: {offset}+{length} differs ({len(x)}, {len(y)})")


class Pair:
    """Corresponding descriptors of the two files."""

    def __init__(self, paths, flags):
        self.reads = flags & os.O_ACCMODE != os.O_WRONLY
        self.fds = [os.open(p, flags, 0o644) for p in paths]

    def close(self):
        for fd in self.fds:
            os.close(fd)

    def compare(self, what):
        sizes = [os.fstat(fd).st_size for fd in self.fds]
        if sizes[0] != sizes[1]:
            sys.exit(f"{what}: sizes differ, {sizes}")
        return sizes[0]


def reopen(rng, paths, pairs):
    """Close all descriptors, compare the files, and open them again."""
    for p in pairs:
        p.close()
    for _ in range(2):
        p = Pair(paths, os.O_RDONLY)
        for at in range(0, p.compare("closed") + 1, CHUNK // 2):
            same(*p.fds, at, CHUNK // 2, "closed")
        p.close()
    if rng.randrange(3) == 0:
        for path in paths:
            os.unlink(path)
    more = rng.choice([0, 0, os.O_EXCL]) if not os.path.exists(paths[0]) else 0
    pairs = [Pair(paths, rng.choice(HOW) | os.O_CREAT | more)]
    if rng.randrange(3) == 0:
        pairs.append(Pair(paths, rng.choice(HOW[:2])))
    return pairs


def main():
    *paths, seed = sys.argv[1:]
    rng = random.Random(int(seed))
    print("seed", seed)
    pairs = [Pair(paths, os.O_RDWR | os.O_CREAT)]
    for step in range(60):
        p = rng.choice(pairs)
        size = p.compare(f"step {step}")
        what = rng.choice(["write"] * 5 + ["truncate", "sync", "open", "open"])
        at = near(rng, size)
        if what == "write":
            data = rng.randbytes(rng.choice([1, 999, 4096, 70000, 1 << 20]))
            for fd in p.fds:
                if os.pwrite(fd, data, at) != len(data):
                    sys.exit("a short write")
        elif what == "truncate":
            for fd in p.fds:
                os.ftruncate(fd, at)
        elif what == "sync":
            os.fsync(p.fds[0])
        else:
            pairs = reopen(rng, paths, pairs)
            p = pairs[0]
        size = p.compare(f"step {step}, {what} {at}")
        if p.reads:
            same(*p.fds, near(rng, size), 5000, f"step {step}, {what} {at}")
    reopen(rng, paths, pairs)


main()
