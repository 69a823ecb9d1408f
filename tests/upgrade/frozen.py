# SPDX-License-Identifier: Apache-2.0
"""What the users of frozen fixtures share: the cluster's settings, and how its state is read.

Only members that existed in 0.13.0 are read, so the responses may gain others."""
import hashlib
import itertools
import json
from base64 import b64decode

from tallytest import BUILD, SOURCE, Cluster, Node, require, run, tally

FIXTURES = SOURCE / "tests/data/frozen"
NEXT_RELEASE = BUILD / "tests/integ/next"  # tallyd and tally with one more log format
# These protect nothing but the fixtures.
SECRET = "test-only-cluster-secret-of-the-frozen-fixtures"
BACKUP_KEY = "test-only-backup-key-of-the-frozen-fixtures"

SPACES = "/keys/", "/blobs/"
CHANGE = "revision", "time", "op", "author", "space", "path", "kind"
API_KEY = "id", "key_name", "tenant", "prefix", "role", "state", "created"
LIMITS = "bytes_on_disk", "entries", "events_emitted", "rate_per_second_data_limit"
numbers = itertools.count(1)


def unpack(sandbox, path):
    """Unpack the fixture `path`.tar.xz in the sandbox, and return its expected state."""
    require("xz")
    run("tar", "-xJf", f"{path}.tar.xz", "--no-same-owner", cwd=sandbox.dir)
    with open(f"{path}.json") as expected:
        return json.load(expected)


def source(sandbox):
    """Return the options that select the encrypted repository."""
    return ("--from", sandbox.dir / "repository",
            "--encryption-key-file", sandbox.write("test-only.key", BACKUP_KEY))


def restore(sandbox, *arguments, **settings):
    """Return a running node with the state that the arguments of `tally restore` select."""
    node = Node(sandbox, f"restored{next(numbers)}", socket_only=True, **settings)
    tally("restore", *arguments, "--data-dir", node.data)
    return node.start()


def check_repository(sandbox, expected):
    """Both backups restore, and so do the end of the archive and earlier revisions."""
    options = source(sandbox)
    for label, want in expected["backups"].items():
        tally("backup", "verify", label, *options)
        assert digest(contents(restore(sandbox, f"backup:{label}", *options))) == want, label
    tally("backup", "verify", "--archive", *options)
    node = restore(sandbox, *options)
    assert contents(node) == expected["contents"]
    if "position" in expected:  # since 0.14.0
        later = node.tally("subscribe", "deploys", "--from", expected["position"], "--limit", 1)
        assert later.out == "version 2\n"
    for revision in expected["restorable"]:
        found = entries(restore(sandbox, revision, *options), "default")
        assert digest(found) == expected["past"][revision], f"at revision {revision}"


def make_cluster(sandbox, **settings):
    """Return the nodes n1 to n3, which share the encrypted location `repository`."""
    cluster = Cluster(sandbox, **settings, socket_only=True, config={
        "backup": {"dir": sandbox.dir / "repository",
                   "key_file": sandbox.write("test-only.key", BACKUP_KEY)},
        "archive": {"enabled": True, "max_age": 0},
        "events": {"max_age": 0}})
    cluster.secret.write_text(SECRET)
    return cluster.name_members()


def digest(value):
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:32]


def line(record, names):
    return " ".join(f"{name}={record[name]}" for name in names if name in record)


def records(output):
    return [json.loads(text) for text in output.splitlines()]


def entries(node, tenant, *options):
    """Return a line for each key and blob, with a digest in place of long data."""
    found = []
    for space in SPACES:
        for record in records(node.tally("-t", tenant, "dump", space, *options).stdout):
            if record["type"] == "data":
                found[-1].setdefault("data", hashlib.sha256()).update(
                    record.get("value", "").encode() + b64decode(record.get("value_base64", "")))
            elif record["type"] not in ("header", "end"):
                found.append(record)
    for record in found:
        if "data" in record:
            record["data"] = record["data"].hexdigest()[:32]
    return [line({k: digest(v) if len(str(v)) > 40 else v for k, v in record.items()}, record)
            for record in found]


def tenants(node):
    return [t["name"] for t in node.tally("--json", "tenant", "list").json["tenants"]]


def contents(node):
    """Return what a backup holds. A restore renumbers the events."""
    def describe(tenant):
        def query(*command):
            return node.tally("--json", "-t", tenant, *command)

        topics = [t["topic"] for t in query("topic", "list").json["topics"]]
        return {"entries": entries(node, tenant),
                "limits": line(query("limits").json["max_limits"], LIMITS),
                "events": [line(event, ("topic", "emitted_at", "data"))
                           for topic in topics for event in records(query("events", topic).stdout)]}

    keys = node.tally("--json", "key", "list").json["keys"]
    return {"tenants": {tenant: describe(tenant) for tenant in tenants(node)},
            "api_keys": [line(key, API_KEY) for key in keys if key["state"] != "revoked"]}


def history(node, revision):
    """Return the changes of each tenant up to the revision."""
    def changes(tenant):
        pages = records(node.tally("--json", "-t", tenant, "history", "--all",
                                   "--until", revision).stdout)
        assert not pages[-1]["more"]
        return [line(change, CHANGE) for page in pages for change in page["versions"]]

    return {tenant: changes(tenant) for tenant in tenants(node)}


def past(node, revision):
    """Return a digest of the default tenant's entries at a revision."""
    return digest(entries(node, "default", "--at", revision))
