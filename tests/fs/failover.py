# SPDX-License-Identifier: Apache-2.0
# failover.py write|read MOUNT STOP-FILE REPORT: use the mount until STOP-FILE
# exists. The writer appends numbered lines to keys/journal, and overwrites and
# reads back keys/now. The reader checks that keys/now never decreases. REPORT
# gets the counts of successes and failures, REPORT.pauses the intervals without
# a success, and REPORT.acked the numbers of the acknowledged lines.
import errno
import os
import sys
import time

what, mount, stop, report = sys.argv[1:]
keys = mount + "/keys/"
allowed = (errno.EROFS, errno.ETIMEDOUT, errno.EAGAIN)
last = time.time()
pauses = []
done = 0
failures = []


def success():
    global last, done
    now = time.time()
    if now - last > 0.05:
        pauses.append((last, now))
    last = now
    done += 1


def attempt(operation):
    """Return whether the operation succeeded. Only the allowed errors may occur."""
    try:
        operation()
        success()
        return True
    except OSError as e:
        if e.errno not in allowed:
            raise
        failures.append(errno.errorcode[e.errno])
        return False


def put(name, flags, text):
    fd = os.open(keys + name, os.O_WRONLY | os.O_CREAT | flags)
    try:
        assert os.write(fd, text) == len(text)
    finally:
        os.close(fd)


def get(name):
    with open(keys + name, "rb") as f:
        return f.read()


def write():
    held = open(keys + "held", "rb")  # must stay readable
    acked = []
    n = 0
    while not os.path.exists(stop):
        n += 1
        line = b"%d\n" % n
        if attempt(lambda: put("journal", os.O_APPEND, line)):
            acked.append(n)
        if attempt(lambda: put("now", os.O_TRUNC, line)):
            attempt(lambda: check(get("now"), line))
        if attempt(lambda: os.lseek(held.fileno(), 0, 0)):
            assert held.read() == b"held\n"
        with open(report + ".n", "w") as f:
            f.write(str(n))
        os.rename(report + ".n", report + ".count")
    with open(report + ".acked", "w") as f:
        f.writelines("%d\n" % n for n in acked)


def check(got, wrote):
    assert got == wrote, "read %r after %r was written" % (got, wrote)


newest = 0


def follow():
    global newest
    got = int(get("now"))
    assert got >= newest, "read %d after %d" % (got, newest)
    newest = got


def read():
    while not os.path.exists(stop):
        attempt(follow)


{"write": write, "read": read}[what]()
with open(report, "w") as f:
    f.write("%d %d %s\n" % (done, len(failures),
                            ",".join(sorted(set(failures)))))
with open(report + ".pauses", "w") as f:
    f.writelines("%f %f\n" % pause for pause in pauses)
