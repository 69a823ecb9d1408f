# SPDX-License-Identifier: Apache-2.0
"""Commands, documents and errors are the same through a mount and through the socket, except
for revisions. Each interface has its own tenant."""
import errno
import json
import os
import re

import pytest

from tallytest import SOURCE, Node
from tallytest.files import get

ERRNOS = dict(re.findall(r"^\| (TALLY_E\w+) \| \d+ \| (E\w+) \|",
                         (SOURCE / "doc/API.md").read_text(), re.M))
# Each command finds the state that the previous ones have left.
COMMANDS = [
    ("setnx", {"key": "a", "value": "1"}),
    ("setnx", {"key": "a", "value": "2"}),
    ("setnx", {"key": "a/b", "value": "2"}),
    ("setnx", {"key": "../a", "value": "2"}),
    ("setnx", {"key": "x" * 481, "value": "2"}),
    ("setnx", {"value": "2"}),
    ("cas", {"key": "a", "old_value": "1", "new_value": "2"}),
    ("cas", {"key": "a", "old_value": "1", "new_value": "3"}),
    ("cas", {"key": "b", "old_value": "1", "new_value": "3"}),
    ("cas", {"key": "a", "revision": 1, "new_value": "3"}),
    ("bump", {"key": "n", "value": "5"}),
    ("bump", {"key": "n", "value": "-9"}),
    ("bump", {"key": "n", "value": "x"}),
    ("setnx", {"key": "text", "value": "one"}),
    ("bump", {"key": "text", "value": "1"}),
    ("txn", {"compare": [{"key": "a", "value": "2"}],
             "then": [{"op": "set", "key": "t", "value": "1"},
                      {"op": "get", "key": "a"}]}),
    ("txn", {"compare": [{"key": "a", "value": "0"}], "then": []}),
    ("txn", {"then": [{"op": "set", "key": "t", "value": "2"},
                      {"op": "setnx", "key": "a", "value": "1"}]}),
    ("txn", {"then": [{"op": "fly", "key": "t"}]}),
    ("cad", {"key": "a", "old_value": "0"}),
    ("cad", {"key": "a", "old_value": "2"}),
    ("cad", {"key": "a", "old_value": "2"}),
    ("cache/setnx", {"key": "c", "value": "1"}),
    ("cache/setnx", {"key": "c", "value": "1"}),
    ("cache/cas", {"key": "c", "old_value": "1", "new_value": "2"}),
    ("cache/bump", {"key": "c", "value": "1"}),
    ("member", {"verb": "remove", "id": "5"}),
    ("log-level", {"level": "loud"}),
    ("rate-limit", {"ops_per_sec": "much"}),
]
ROUTES = {"member": "/db/api/v1/member", "log-level": "/db/api/v1/admin/log-level",
          "rate-limit": "/admin/rate-limit"}
DOCUMENTS = {"limits.json": "/db/api/v1/limits", "config": "/db/api/v1/config",
             "cluster/status.json": "/cluster"}


@pytest.fixture(scope="module")
def shared_node(module_sandbox):
    """Some of the commands and documents are for administrators."""
    return Node(module_sandbox, "node", "--listen-peer", "127.0.0.1:0", socket_only=True).start()


def by_mount(mount, verb, body):
    """Return the errno of the write, or 0, and the response."""
    fd = os.open(f"{mount}/ctl/{verb}", os.O_RDWR)
    failed = 0
    try:
        os.write(fd, json.dumps(body).encode() + b"\n")
    except OSError as e:
        failed = e.errno
    got = json.loads(os.read(fd, 1 << 20))
    os.close(fd)
    return failed, got


def plain(doc):
    """Mask the fields that change over time."""
    text = json.dumps(doc, sort_keys=True)
    return re.sub(r'"(revision|lag_ms|last_contact_ms|match_index|rtt_us'
                  r'|lag_entries|clock_ms|max_lag_\w+|lag_verdict)": (-?\d+|"\w+")',
                  r'"\1": 0', text)


def test_commands_give_the_same_responses_and_the_documented_errno(here):
    api = here.node.api
    api.post("admin/tenant/create", {"tenant": "socket"})
    for verb, body in COMMANDS:
        want = api.request("POST", ROUTES.get(verb, verb), body,
                           X_Tally_Tenant=None if verb in ROUTES else "socket")
        failed, got = by_mount(here, verb, body)
        assert plain(got) == plain(want.json), want
        assert failed == (want.status >= 300 and getattr(errno, ERRNOS[want.json["code"]])), want


@pytest.mark.parametrize("name", DOCUMENTS)
def test_documents_are_the_same(here, name):
    assert plain(json.loads(get(f"{here}/{name}"))) == plain(here.node.api.get(DOCUMENTS[name]))
