# SPDX-License-Identifier: Apache-2.0
# fsx.py FILE: apply random reads, writes, truncations, mappings and reopens to
# one file, and compare it with a model in memory. TEST_SEED repeats a run, and
# TEST_STEPS lengthens it.
import errno, mmap, os, random, sys, time

path = sys.argv[1]
seed = int(os.environ.get("TEST_SEED") or time.time())
steps = int(os.environ.get("TEST_STEPS") or 1200)
print("TEST_SEED=%d" % seed)
rnd = random.Random(seed)
SIZE_MAX = 300000
model = bytearray()  # what the file must hold
log = []


def some_range():
    at = rnd.choice((0, len(model), rnd.randrange(SIZE_MAX), rnd.randrange(4096)))
    size = rnd.choice((1, 17, 512, 4096, rnd.randrange(1, 70000)))
    return min(at, SIZE_MAX - size), size


def some_bytes(size):
    return bytes([rnd.randrange(1, 256)]) * (size - 1) + b"."


def same(got, wanted, what):
    if got == wanted:
        return
    at = next((i for i, (a, b) in enumerate(zip(got, wanted)) if a != b),
              min(len(got), len(wanted)))
    raise SystemExit("step %d: %s: %d bytes, not %d; they differ at %d\n%s" % (
        len(log), what, len(got), len(wanted), at, "\n".join(map(str, log[-20:]))))


def extend(size):
    if size > len(model):
        model.extend(bytes(size - len(model)))


def write(fd):
    at, size = some_range()
    body = some_bytes(size)
    log.append(("write", at, size))
    assert os.pwrite(fd, body, at) == size
    extend(at + size)
    model[at:at + size] = body


def read(fd):
    at, size = some_range()
    log.append(("read", at, size))
    same(os.pread(fd, size, at), bytes(model[at:at + size]), "read")


def truncate(fd):
    size = rnd.choice((0, rnd.randrange(SIZE_MAX), len(model)))
    log.append(("truncate", size))
    if rnd.randrange(2):
        os.ftruncate(fd, size)
    else:
        os.truncate(path, size)
    extend(size)
    del model[size:]


def map_file(fd, writes):
    if not model:
        return
    at, size = some_range()
    at = min(at, len(model) - 1)
    size = min(size, len(model) - at)
    log.append(("map", writes, at, size))
    prot = mmap.PROT_READ | (mmap.PROT_WRITE if writes else 0)
    with mmap.mmap(fd, len(model), mmap.MAP_SHARED, prot) as m:
        same(m[at:at + size], bytes(model[at:at + size]), "mapped")
        if writes:
            m[at:at + size] = model[at:at + size] = some_bytes(size)
            if rnd.randrange(2):
                m.flush()


def verify(fd):
    log.append(("verify",))
    if rnd.randrange(2):
        os.fsync(fd)
    assert os.fstat(fd).st_size == len(model), os.fstat(fd).st_size
    with open(path, "rb") as f:
        same(f.read(), bytes(model), "whole")


fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o644)
reader = os.open(path, os.O_RDONLY)
can_map = True
os.write(fd, b"x")
model += b"x"
try:
    mmap.mmap(fd, 1).close()
except OSError as e:
    if e.errno != errno.ENODEV:
        raise
    can_map = False
    print("this kernel cannot map direct_io files")
for _ in range(steps):
    what = rnd.randrange(20)
    if what < 6:
        write(fd)
    elif what < 11:
        read(rnd.choice((fd, reader)))
    elif what < 13:
        truncate(fd)
    elif what < 17 and can_map:
        map_file(fd, what < 15)
    elif what == 17:
        verify(fd)
    elif what == 18:
        os.close(fd)
        fd = os.open(path, os.O_RDWR)
        log.append(("open",))
    elif what == 19:
        os.close(reader)
        reader = os.open(path, os.O_RDONLY)
        log.append(("open reader",))
verify(fd)
print("%d operations" % len(log))
