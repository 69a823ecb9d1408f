# SPDX-License-Identifier: Apache-2.0
# interfaces.py MOUNT SOCKET: run the same commands through ctl/ and through the
# socket, each in its own tenant, and fetch the same documents. The responses
# must match except for revisions, and errors must follow the table in
# doc/API.md.
import errno
import http.client
import json
import os
import re
import socket
import sys

mount, sock = sys.argv[1:]
source = os.path.join(os.environ["top_srcdir"], "doc/API.md")
table = dict(re.findall(r"^\| (TALLY_E\w+) \| \d+ \| (E\w+) \|",
                        open(source).read(), re.M))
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


class Unix(http.client.HTTPConnection):
    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(sock)


def by_socket(method, route, body=None, tenant=None):
    c = Unix("tally")
    c.request(method, route, body and json.dumps(body),
              {"X-Tally-Tenant": tenant} if tenant else {})
    r = c.getresponse()
    return r.status, json.loads(r.read())


def by_mount(verb, body):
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


by_socket("POST", "/db/api/v1/admin/tenant/create", {"tenant": "socket"})
wrong = 0
for verb, body in COMMANDS:
    status, want = by_socket("POST", ROUTES.get(verb, "/db/api/v1/" + verb), body,
                             None if verb in ROUTES else "socket")
    failed, got = by_mount(verb, body)
    expected = 0 if status < 300 else getattr(errno, table[want["code"]])
    if plain(got) != plain(want) or failed != expected:
        wrong += 1
        print(f"{verb} {body}: mount {failed} {got}, socket {expected} {want}",
              file=sys.stderr)
for path, route in DOCUMENTS.items():
    want = by_socket("GET", route)[1]
    got = json.load(open(f"{mount}/{path}"))
    if plain(got) != plain(want):
        wrong += 1
        print(f"{path}: {got}, not {want}", file=sys.stderr)
print(f"{len(COMMANDS) + len(DOCUMENTS)} requests, {wrong} differ")
sys.exit(wrong > 0)
