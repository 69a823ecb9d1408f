# SPDX-License-Identifier: Apache-2.0
"""Damage copies of a single node's directory, recover them, and check that
every key has its last acknowledged value unless the report accounts for it.

TEST_ROUNDS=N sets the number of random faults, and TEST_SEED=N repeats them.
"""
import contextlib
import glob
import http.client
import json
import os
import random
import re
import shutil
import socket
import subprocess
import sys
import time

WORK = sys.argv[1]
DIR, SOCKET = WORK + "/data", WORK + "/sock"
STORE = DIR + "/state/data.mdb"
PAGE = os.sysconf("SC_PAGESIZE")


def api(method, route, body=None):
    connection = http.client.HTTPConnection("tally")
    with socket.socket(socket.AF_UNIX) as connection.sock:
        connection.sock.connect(SOCKET)
        connection.request(method, "/db/api/v1/" + route, body and json.dumps(body))
        response = connection.getresponse()
        text = response.read()
    assert response.status == 200, (route, text)
    return json.loads(text)


def tally(*args, status=0):
    """Require this exit status, or one of a tuple."""
    result = subprocess.run(["tally", *args], capture_output=True, text=True,
                            env=dict(os.environ, TALLY_SOCKET=SOCKET))
    assert result.returncode in (status if isinstance(status, tuple) else (status,)), (args, result)
    return result.stdout + result.stderr


@contextlib.contextmanager
def node(**settings):
    env = dict(os.environ, TALLY_MIN_FREE_BYTES="1M", TALLY_LOG_LEVEL="warn", **settings)
    process = subprocess.Popen(["tallyd", "-D", DIR, "-s", SOCKET], env=env)
    try:
        deadline = time.monotonic() + 120
        while subprocess.run(["tally", "-s", SOCKET, "--timeout", "1", "health"],
                             capture_output=True).returncode:
            assert process.poll() is None and time.monotonic() < deadline
        yield process
    finally:
        process.terminate()
        process.wait()


def build(name, restore):
    """Create a directory whose last writes are only in the log. A restored
    one cannot be rebuilt from its log."""
    keys = {}

    def write(numbers, version):
        batch = {f"k{n:04}": f"value-{n}-{version}." + "x" * 60 for n in numbers}
        api("POST", "txn", {"then": [{"op": "set", "key": k, "value": v} for k, v in batch.items()]})
        keys.update(batch)

    with node():
        for first in range(0, 600, 100):
            write(range(first, first + 100), "old")
        tally("publish", "topic", "first")
        backup = tally("backup", "new", "test").split()[-1]
    if restore:
        os.rename(DIR, WORK + "/source")
        tally("restore", "--from", f"{WORK}/source/backups/{backup}/data", "-D", DIR)
    for version in ("a", "b"):  # each start closes a log segment
        with node():
            write(range(0, 600, 7), version)
    with node(TALLY_COMMIT_DELAY_US="1000000") as process:
        api("DELETE", "delete", {"key": "k0003"})
        del keys["k0003"]
        api("GET", "iterate/prefix?limit=1")
        for _ in range(3):
            keys["count"] = api("POST", "bump", {"key": "count", "value": "1"})["data"]
        process.kill()
    os.rename(DIR, f"{WORK}/{name}")
    return name, keys


def copy(base):
    shutil.rmtree(DIR, ignore_errors=True)
    subprocess.run(["cp", "-a", "--sparse=always", f"{WORK}/{base[0]}", DIR], check=True)


def overwrite(path, offset, data):
    with open(path, "r+b") as f:
        f.seek(offset)
        f.write(data)


def corrupt_text(path, text):
    with open(path, "rb") as f:
        offsets = [m.start() for m in re.finditer(re.escape(text), f.read())]
    for offset in offsets:
        overwrite(path, offset, b"#")
    return offsets


def recover(base, *options):
    """Recover, compare the keys, and return the report."""
    advice = tally("doctor", "-D", DIR, status=2)
    assert "tally recover" in advice and "remove" not in advice, advice
    tally("recover", "-D", DIR, "--yes", *options)
    with open(glob.glob(DIR + "/salvage-*/report")[0]) as f:
        report = f.read()
    named = set(re.findall(r"^(?:lost|uncertain): keys/(\S+)", report, re.M))
    tenant = re.search(r"limits of tenant (recovered-\d+)", report)
    with node():
        rows = api("GET", "iterate/prefix?values=1&limit=10000")["data"]
        found = {row["key"]: row["value"] for row in rows}
        for key in (set(found) | set(base[1])) - named:
            if found.get(key) == base[1].get(key):
                continue
            # Only an explicit warning excuses a difference that is not named.
            assert "may be missing" in report or "any writes" in report, (key, report)
            assert key not in found or key in ("count", "k0003") or "any writes" in report, (key, report)
        assert found or tenant or "counters are lost" in report, report
        tally("set", "after", "1")
        tally("publish", "topic", "second")
        tally("backup", "new", "test")
    assert "the store is intact" in tally("doctor", "-D", DIR, status=(0, 1))
    return report, found


def expect_complete(base):
    report, found = recover(base)
    assert "nothing is known to be lost" in report and found == base[1], report


def test_bad_log_loses_nothing():
    copy(RESTORED)
    assert any(corrupt_text(s, b"value-7-a.") for s in glob.glob(DIR + "/raft/0*"))
    expect_complete(RESTORED)


def test_missing_log_reports_its_entries():
    copy(RESTORED)
    shutil.rmtree(DIR + "/raft")
    report, found = recover(RESTORED, "--force")
    assert found["k0007"] == RESTORED[1]["k0007"], report


def test_complete_log_rebuilds_the_store():
    copy(FRESH)
    assert corrupt_text(STORE, b"value-5-old.")
    expect_complete(FRESH)


def test_bad_value_is_named():
    copy(RESTORED)
    assert corrupt_text(STORE, b"value-5-old.")
    before = sorted(os.listdir(DIR))
    assert "lost: keys/k0005\n" in tally("recover", "-D", DIR)
    assert "--force" in tally("recover", "-D", DIR, "--yes", status=1)
    assert sorted(os.listdir(DIR)) == before
    _, found = recover(RESTORED, "--force")
    assert found == {k: v for k, v in RESTORED[1].items() if k != "k0005"}


def test_keys_of_a_zeroed_page_are_named():
    copy(RESTORED)
    for offset in corrupt_text(STORE, b"value-300-old."):
        overwrite(STORE, offset // PAGE * PAGE, bytes(PAGE))
    report, found = recover(RESTORED, "--force")
    lost = set(re.findall(r"^lost: keys/(\S+)", report, re.M))
    assert "k0300" in lost and lost == set(RESTORED[1]) - set(found), report


def test_log_alone_is_not_trusted():
    copy(RESTORED)
    os.remove(STORE)
    assert "from the log alone" in tally("recover", "-D", DIR, "--yes", status=1)


def test_interrupted_exchange_resumes():
    copy(RESTORED)
    os.remove(DIR + "/node.json")
    tally("recover", "-D", DIR, "--yes")
    work = glob.glob(DIR + "/salvage-*")[0]
    os.rename(DIR + "/state", work + "/new")
    for name in ("RECOVERING", "raft"):
        os.rename(f"{work}/{name}", f"{DIR}/{name}")
    assert "did not finish" in tally("doctor", "-D", DIR, status=2)
    tally("recover", "-D", DIR, "--yes")
    with node():
        assert tally("get", "count").strip() == "3"


def test_address_limit_is_not_corruption():
    if os.environ["enable_sanitizers"] != "no":
        return  # sanitizers reserve terabytes of address space
    copy(FRESH)
    archive = os.path.dirname(glob.glob(DIR + "/backups/*/manifest")[0])
    for args in (["doctor", "-D", DIR], ["restore", "--from", archive, "-D", WORK + "/small"]):
        result = subprocess.run(["prlimit", "--as=2000000000", "tally", *args],
                                stdout=subprocess.DEVNULL)
        assert result.returncode in ((0, 1) if args[0] == "doctor" else (0,)), args


def test_random_fault(rng):
    base = rng.choice([FRESH, RESTORED, RESTORED])
    copy(base)
    path = rng.choice([STORE, rng.choice(sorted(glob.glob(DIR + "/raft/*")))])
    with open(path, "rb") as f:
        data = f.read().rstrip(b"\0") or b"\0"
    offset, kind = rng.randrange(len(data)), rng.choice(["flip", "zero", "zero", "truncate"])
    print(base[0], os.path.basename(path), kind, offset, flush=True)
    if kind == "flip":
        overwrite(path, offset, bytes([data[offset] ^ 1 << rng.randrange(8)]))
    elif kind == "zero":
        overwrite(path, offset // PAGE * PAGE, bytes(PAGE))
    else:
        os.truncate(path, offset)
    if "needs repair" not in tally("doctor", "-D", DIR, status=(0, 1, 2)):
        return  # the fault hit unused space
    if "no readable record" not in tally("recover", "-D", DIR, status=(0, 1)):
        recover(base, "--force")


FRESH = build("fresh", restore=False)
RESTORED = build("restored", restore=True)
test_bad_log_loses_nothing()
test_missing_log_reports_its_entries()
test_complete_log_rebuilds_the_store()
test_bad_value_is_named()
test_keys_of_a_zeroed_page_are_named()
test_log_alone_is_not_trusted()
test_interrupted_exchange_resumes()
test_address_limit_is_not_corruption()
seed = int(os.environ.get("TEST_SEED", random.getrandbits(32)))
print("seed", seed)
generator = random.Random(seed)
for _ in range(int(os.environ.get("TEST_ROUNDS", 100 if os.environ.get("TEST_FULL") == "1" else 6))):
    test_random_fault(generator)
