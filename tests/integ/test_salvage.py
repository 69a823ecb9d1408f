# SPDX-License-Identifier: Apache-2.0
"""`tally doctor` and `tally recover` on corrupt copies of a single node's directory: every
key has its last acknowledged value unless the report accounts for it."""
import collections
import contextlib
import os
import random
import re
import shutil
import struct

import pytest
from tallytest import FULL, Node, run, seed

PAGE = os.sysconf("SC_PAGESIZE")
ROUNDS = int(os.environ.get("TEST_ROUNDS", 100 if FULL else 6))
STORE = "state/data.mdb"
Original = collections.namedtuple("Original", "path keys")


@pytest.fixture(scope="module")
def node(module_sandbox):
    """It runs only within running()."""
    return Node(module_sandbox, env={"TALLY_MIN_FREE_BYTES": "1M", "TALLY_LOG_LEVEL": "warn"},
                socket_only=True)


@pytest.fixture(scope="module")
def fresh(node):
    return build(node, "fresh", restore=False)


@pytest.fixture(scope="module")
def restored(node):
    return build(node, "restored", restore=True)


@contextlib.contextmanager
def running(node):
    node.start()
    try:
        yield
    finally:
        node.stop()


def tally(node, *arguments, **options):
    result = node.tally(*arguments, **options)
    return result.out + result.err


def build(node, name, restore):
    """Create a directory whose last writes are only in the log. A restored
    one cannot be rebuilt from its log."""
    keys = {}
    shutil.rmtree(node.data, ignore_errors=True)

    def write(numbers, version):
        batch = {f"k{n:04}": f"value-{n}-{version}." + "x" * 60 for n in numbers}
        node.api.post("txn",
                      {"then": [{"op": "set", "key": k, "value": v} for k, v in batch.items()]})
        keys.update(batch)

    with running(node):
        for first in range(0, 600, 100):
            write(range(first, first + 100), "old")
        tally(node, "publish", "topic", "first")
        backup = tally(node, "backup", "create", "test").split()[-1]
    if restore:
        os.rename(node.data, node.dir / "source")
        tally(node, "restore", "--from", f"{node.dir}/source/backups/{backup}/data", "-D",
              node.data)
    for version in ("a", "b"):  # each start closes a log segment
        with running(node):
            write(range(0, 600, 7), version)
    node.start(env={"TALLY_COMMIT_DELAY_US": 1000000})
    node.api.call("DELETE", "delete", {"key": "k0003"})
    del keys["k0003"]
    node.api.get("iterate/prefix?limit=1")
    for _ in range(3):
        keys["count"] = node.api.post("bump", {"key": "count", "value": "1"})["data"]
    node.kill()
    return Original(node.data.rename(node.dir / name), keys)


def copy(node, base):
    shutil.rmtree(node.data, ignore_errors=True)
    run("cp", "-a", "--sparse=always", base.path, node.data)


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


def recover(node, base, *options):
    """Recover, compare the keys, and return the report."""
    advice = tally(node, "doctor", "-D", node.data, status=2)
    assert "tally recover" in advice and "remove" not in advice, advice
    tally(node, "recover", "-D", node.data, "--yes", *options)
    report = next(node.data.glob("salvage-*/report")).read_text()
    named = set(re.findall(r"^(?:lost|uncertain): keys/(\S+)", report, re.M))
    tenant = re.search(r"limits of tenant (recovered-\d+)", report)
    with running(node):
        rows = node.api.get("iterate/prefix?values=1&limit=10000")["data"]
        found = {row["key"]: row["value"] for row in rows}
        for key in (set(found) | set(base.keys)) - named:
            if found.get(key) == base.keys.get(key):
                continue
            # Only an explicit warning excuses a difference that is not named.
            assert "may be missing" in report or "any writes" in report, (key, report)
            assert key not in found or key in ("count", "k0003") or "any writes" in report, key
        assert found or tenant or "counters are lost" in report, report
        tally(node, "set", "after", "1")
        tally(node, "publish", "topic", "second")
        tally(node, "backup", "create", "test")
    assert "the store is intact" in tally(node, "doctor", "-D", node.data, status=(0, 1))
    return report, found


def expect_complete(node, base):
    report, found = recover(node, base)
    assert "nothing else is known to be lost" in report and found == base.keys, report


def test_bad_log_loses_nothing(node, restored):
    copy(node, restored)
    assert any(corrupt_text(s, b"value-7-a.") for s in node.data.glob("raft/0*"))
    expect_complete(node, restored)


def test_missing_log_reports_its_entries(node, restored):
    copy(node, restored)
    shutil.rmtree(node.data / "raft")
    report, found = recover(node, restored, "--force")
    assert found["k0007"] == restored.keys["k0007"], report


def test_complete_log_rebuilds_the_store(node, fresh):
    copy(node, fresh)
    assert corrupt_text(node.data / STORE, b"value-5-old.")
    expect_complete(node, fresh)


def test_bad_value_is_named(node, restored):
    copy(node, restored)
    assert corrupt_text(node.data / STORE, b"value-5-old.")
    before = sorted(os.listdir(node.data))
    assert "lost: keys/k0005\n" in tally(node, "recover", "-D", node.data)
    assert "--force" in tally(node, "recover", "-D", node.data, "--yes", status=1)
    assert sorted(os.listdir(node.data)) == before
    _, found = recover(node, restored, "--force")
    assert found == {k: v for k, v in restored.keys.items() if k != "k0005"}


def test_keys_of_a_zeroed_page_are_named(node, restored):
    copy(node, restored)
    for offset in corrupt_text(node.data / STORE, b"value-300-old."):
        overwrite(node.data / STORE, offset // PAGE * PAGE, bytes(PAGE))
    report, found = recover(node, restored, "--force")
    lost = set(re.findall(r"^lost: keys/(\S+)", report, re.M))
    assert "k0300" in lost and lost == set(restored.keys) - set(found), report


def test_log_alone_is_not_trusted(node, restored):
    copy(node, restored)
    os.remove(node.data / STORE)
    assert "from the log alone" in tally(node, "recover", "-D", node.data, "--yes", status=1)


def test_interrupted_exchange_resumes(node, restored):
    copy(node, restored)
    os.remove(node.data / "node.json")
    tally(node, "recover", "-D", node.data, "--yes")
    work = next(node.data.glob("salvage-*"))
    os.rename(node.data / "state", work / "new")
    for name in ("RECOVERING", "raft"):
        os.rename(work / name, node.data / name)
    assert "did not finish" in tally(node, "doctor", "-D", node.data, status=2)
    tally(node, "recover", "-D", node.data, "--yes")
    with running(node):
        assert tally(node, "get", "count").strip() == "3"


@pytest.mark.parametrize("header_bytes", [16, 24], ids=["0.9", "1.0"])
def test_another_format_of_lmdb_is_not_corruption(node, fresh, header_bytes):
    copy(node, fresh)
    with open(node.data / STORE, "r+b") as store:
        for page in 0, PAGE:
            store.seek(page + 16)
            store.write(bytes(header_bytes - 16) + struct.pack("=II", 0xBEEFC0DE, 3))

    def files():
        return {path: path.read_bytes() for path in node.data.rglob("*") if path.is_file()}

    before = files()
    for command in (["tallyd", "-s", node.socket], ["tally", "doctor"], ["tally", "recover", "--yes"]):
        result = run(*command, "-D", node.data, status=(1, 2, 3))
        said = (result.out + result.err).replace(str(node.data), "")
        assert "LMDB's file format 3" in said and "corrupt" not in said
        assert files() == before


def test_address_limit_is_not_corruption(node, fresh):
    if os.environ["enable_sanitizers"] != "no":
        pytest.skip("the sanitizers reserve terabytes of address space")
    copy(node, fresh)
    archive = next(node.data.glob("backups/*/manifest")).parent
    limited = "prlimit", "--as=2000000000", "tally"
    run(*limited, "doctor", "-D", node.data, status=(0, 1))
    run(*limited, "restore", "--from", archive, "-D", node.dir / "small")


@pytest.mark.parametrize("number", range(ROUNDS))
def test_random_fault(node, fresh, restored, number):
    rng = random.Random(f"{seed()} {number}")
    base = rng.choice([fresh, restored, restored])
    copy(node, base)
    path = rng.choice([node.data / STORE, rng.choice(sorted(node.data.glob("raft/*")))])
    with open(path, "rb") as f:
        data = f.read().rstrip(b"\0") or b"\0"
    offset, kind = rng.randrange(len(data)), rng.choice(["flip", "zero", "zero", "truncate"])
    print(base.path.name, os.path.basename(path), kind, offset)
    if kind == "flip":
        overwrite(path, offset, bytes([data[offset] ^ 1 << rng.randrange(8)]))
    elif kind == "zero":
        overwrite(path, offset // PAGE * PAGE, bytes(PAGE))
    else:
        os.truncate(path, offset)
    if "needs repair" not in tally(node, "doctor", "-D", node.data, status=(0, 1, 2)):
        return  # the fault hit unused space
    if "no readable record" not in tally(node, "recover", "-D", node.data, status=(0, 1)):
        recover(node, base, "--force")
