# SPDX-License-Identifier: Apache-2.0
"""Our programs report their own malformed requests, but not the mistakes of their users.
A proxy alters the requests. integ/runner.sh checks that such a report fails a test."""
import pytest

from tallytest import tally
from tallytest.mount import Mount, start_proxy


@pytest.fixture
def report(sandbox, monkeypatch):
    """A file that replaces the one that tests/run examines."""
    path = sandbox.write("malformed", "")
    monkeypatch.setenv("TEST_TALLY_MALFORMED", str(path))
    return path


@pytest.mark.parametrize("replacement, reason", [
    ("/get? /got?", "no such route"),
    ("GET PUT", "does not support that method"),
    ("key=a key=a&bogus=1", "unknown argument"),
    ("key=a key=a&key=a", "more than once"),
    ("key=a &", "is missing"),
    ("key=a key=%", "percent-encoded"),
    ("key=a key=a&min_revision=x", "integer"),
    ("/get?key=a /watch?space=x", "must be keys"),
    ("Accept: X-Tally-Bogus:", "unknown header"),
    ("Accept: If-Unmodified-Since:", "does not support the header"),
    ("Accept: X-Tally-Reader:", "numeric user ID"),
    ("Host: Ghost:", "Host header"),
])
def test_a_malformed_request_is_recorded(sandbox, shared_node, report, replacement, reason):
    proxy = start_proxy(sandbox, shared_node, PROXY_REPLACE=replacement)
    result = tally("-u", proxy, "-k", shared_node.key_file(), "get", "a", status=None)
    assert result.status and reason in result.err
    assert reason in report.read_text()


@pytest.mark.parametrize("arguments, env", [
    (["get", "a/../b"], {}),
    (["get", "a" * 300], {}),
    (["set", "a", "1"], {"TALLY_FENCE": "x"}),
    (["txn", '{"bogus": 1}'], {}),
    (["key", "create", "a", "--role", "bogus"], {}),
])
def test_the_mistake_of_a_user_is_not_recorded(shared_node, report, arguments, env):
    assert shared_node.tally(*arguments, env=env, status=None).status
    assert report.read_text() == ""


def test_a_mount_warns_although_it_has_a_fallback(sandbox, shared_node, report):
    proxy = start_proxy(sandbox, shared_node, PROXY_REPLACE="early=1 late=1")
    mount = Mount(sandbox, shared_node, "mount", url=proxy).start()
    mount.wait_for_log("WARN.*refused a request as malformed.*/watch")
    assert 'unknown argument "late"' in report.read_text()


def test_a_daemon_that_does_not_understand_the_mount_is_refused(sandbox, shared_node, report):
    proxy = start_proxy(sandbox, shared_node, PROXY_REPLACE="X-Tally-Key-Holder X-Tally-Bogus")
    mount = Mount(sandbox, shared_node, "mount", url=proxy).launch()
    assert mount.wait() == 1
    assert "unknown header" in mount.log()
