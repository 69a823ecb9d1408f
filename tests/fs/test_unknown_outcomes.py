# SPDX-License-Identifier: Apache-2.0
"""Once an attempt at a write may have been applied, only the write's own result reports a failure.

Each client creates a key, through proxies that give its attempts generated fates. It has two
addresses, so its later attempts reach another node. integ/test_ui_data.py has the browser."""
import os
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
import tallyfs
from lock_clients import Failed, Libtally, Login, libtally

from tallytest import FULL, V1, run, wait_for
from tallytest.attempts import DOUBTS, STATUS, Proxy, sequences
from tallytest.files import opened, outcome
from tallytest.mount import CAN_RESEND, Mount

TIMEOUT_S = 3  # for attempts that are refused for ever
EUNKNOWN = -5021
needs_libtally = pytest.mark.skipif(os.environ.get("enable_sanitizers", "no") != "no",
                                    reason="Python cannot load a sanitized libtally")


def classify(is_unknown, message):
    assert not (is_unknown and "not applied" in message), message
    return "unknown" if is_unknown else "failed"


def with_cli(login, key, timeout_s):
    result = run("tally", "-u", login.nodes, "-k", login.key_file, "--timeout", timeout_s,
                 "setnx", key, "new", status=(0, 1, 3, 4))
    return classify(result.status == 4, result.err) if result.status else "done"


def with_python(login, key, timeout_s):
    try:
        with tallyfs.Client(**login._asdict(), timeout=timeout_s) as db:
            db.setnx(key, "new")
    except tallyfs.Error as error:
        return classify(isinstance(error, tallyfs.OutcomeUnknown), str(error))
    return "done"


def with_libtally(login, key, timeout_s):
    try:
        with Libtally.open(login, timeout_s) as client:
            client._entry("POST", "setnx", f"/keys/{key}", b"new")
    except Failed as error:
        return classify(f"({EUNKNOWN})" in str(error), str(error))
    return "done"


def login_at(node, proxy):
    urls = f"{proxy.url},{proxy.url.replace('127.0.0.1', 'localhost')}"
    return Login(urls, node.key_file(), None)


@pytest.mark.parametrize("write", [with_cli, with_python,
                                   pytest.param(with_libtally, marks=needs_libtally)])
def test_clients(sandbox, shared_node, write):
    def attempt(number, fates):
        key, proxy = f"{write.__name__}/{number}", Proxy(sandbox, shared_node.url())
        with shared_node.client() as api:
            if fates.conflicts:
                api.post("set", {"key": key, "value": "old"})
            proxy.expect("setnx", fates.steps)
            said = write(login_at(shared_node, proxy), key,
                         60 if "pass" in fates.steps else TIMEOUT_S)
            stored = api.request("GET", f"get?key={key}").json.get("data")
        is_true = said == "unknown" or (said == "done") == (stored == "new")
        is_right = said in fates.allowed() and is_true
        return not is_right and f"{fates}: {said}, with {stored!r} stored"

    shared_node.key_file()
    cases = sequences(write.__name__)
    with ThreadPoolExecutor(10) as pool:
        assert not list(filter(None, pool.map(attempt, range(len(cases)), cases)))


@pytest.mark.parametrize("directory", ["keys", "blobs", "events"])
def test_mount(sandbox, shared_node, directory):
    """Each call that follows a doubt must report it, and the line is appended only once."""
    proxy = Proxy(sandbox, shared_node.url())
    mount = Mount(sandbox, shared_node, "mount", f"timeout={TIMEOUT_S}", url=proxy.url).start()
    route = {"keys": "fs/write", "blobs": "blob/commit", "events": "events"}[directory]
    # A mount waits out the others, which takes a minute for a blob.
    lasting = [code for code, status in STATUS.items() if status not in (429, 503, 504)]
    lasting += ["ENOQUORUM"] if FULL or directory != "blobs" else []
    problems = []
    for number, fates in enumerate(sequences(directory, lasting)):
        if fates.conflicts or fates.steps[0] not in DOUBTS:
            continue
        path = mount.path / directory / f"appended-{number}"
        proxy.expect("", ["pass"])
        path.write_text("old\n")
        with opened(path, os.O_WRONLY | os.O_APPEND) as fd:
            proxy.expect(V1 + route, fates.steps)
            errors = [outcome(os.write, fd, b"new\n"), outcome(os.fsync, fd), outcome(os.fsync, fd)]
            proxy.expect("", ["pass"])
            outcome(os.fsync, fd)
        errors = {error for error in errors if error and error != 4}
        wanted = set() if fates.steps[-1] == "pass" else {"ETIMEDOUT"}
        if errors != wanted or path.read_text() != "old\nnew\n":
            problems.append(f"{fates}: {errors}, with {path.read_text()!r} stored")
    assert not problems


@pytest.mark.skipif(not CAN_RESEND, reason="needs Linux 6.9")
def test_a_restarted_worker_remains_in_doubt(sandbox, shared_node):
    proxy = Proxy(sandbox, shared_node.url())
    mount = Mount(sandbox, shared_node, "mount", url=proxy.url).start()
    proxy.expect("fs/mkdir", ["cut", "ENOQUORUM"])
    with ThreadPoolExecutor() as pool:
        result = pool.submit(run, "mkdir", mount.path / "keys/resent", status=1,
                             env={"LC_ALL": "C"})
        wait_for(lambda: shared_node.api.request("GET", "fs/stat?path=resent").status == 200)
        mount.crash_worker()
        proxy.expect("fs/mkdir", ["EFULL"])
        assert "timed out" in result.result().err


def test_the_repetition_of_a_command_remains_in_doubt(sandbox, shared_node):
    proxy = Proxy(sandbox, shared_node.url())
    tally = "tally", "-u", proxy.url, "-k", shared_node.key_file()
    proxy.expect("bump", ["cut", "EFULL"])
    key = re.search(r"--id (\w+)", run(*tally, "bump", "command", status=4).err)[1]
    run(*tally, "bump", "command", "--id", key, status=4)
    run(*tally, "bump", "command", "--id", "chosen", status=1)
    proxy.expect("", ["pass"])
    assert run(*tally, "bump", "command", "--id", key).out.strip() == "1"


def test_the_repetition_of_a_method_remains_in_doubt(sandbox, shared_node):
    proxy = Proxy(sandbox, shared_node.url())
    proxy.expect("bump", ["cut", "EFULL"])
    with tallyfs.Client(proxy.url, key_file=shared_node.key_file()) as db:
        key = pytest.raises(tallyfs.OutcomeUnknown, db.bump, "method").value.id
        pytest.raises(tallyfs.OutcomeUnknown, db.bump, "method", id=key)
        pytest.raises(tallyfs.Refused, db.bump, "method", id="chosen")
        proxy.expect("", ["pass"])
        assert db.bump("method", id=key) == 1


@needs_libtally
def test_the_repetition_of_a_call_remains_in_doubt(sandbox, shared_node):
    proxy, lib = Proxy(sandbox, shared_node.url()), libtally()
    proxy.expect("bump", ["cut", "EFULL"])
    with Libtally.open(login_at(shared_node, proxy)) as client:
        call = lib.tally_call_new(client.client, b"POST", f"{V1}bump?key=call&value=1".encode())
        lib.tally_call_header(call, b"Idempotency-Key", b"once")
        assert lib.tally_call_run(call) == lib.tally_call_run(call) == EUNKNOWN
        proxy.expect("", ["pass"])
        assert lib.tally_call_run(call) == 0
        lib.tally_call_free(call)
    assert shared_node.api.get("get?key=call")["data"] == "1"
