# SPDX-License-Identifier: Apache-2.0
"""Whatever a listing prints, the matching operand or option accepts, and selects exactly."""
import base64
import re

import pytest

from tallytest import wait_for

NAMES = [b"a b", b"p%41", b"q'\"", b"n\nl", b"x\xff", b"-d", b"--yes", b"4711", b"keys", b"now",
         b"status", "é".encode()]


@pytest.fixture
def t(node):
    return lambda *words, **options: node.tally(
        *words, on_socket=True, env={"TZ": "IST-5:30"}, **options)


def column(result, index):
    """Return a column of a table. Its cells may contain single spaces."""
    return [re.split(rb"  +", row.lstrip(b"* "))[index] for row in result.stdout.splitlines()[1:]]


def field(item, name):
    return item[name].encode() if name in item else base64.b64decode(item[f"{name}_base64"])


def unescape(word):
    """Return what the shell makes of $'WORD'."""
    return word.decode("unicode_escape").encode("latin-1")


@pytest.mark.parametrize("space", [b"/keys/", b"/blobs/"])
def test_paths(t, space):
    for name in NAMES:
        t("set", space + name, name.hex())
    listings = [
        [row.split(b" ", 4)[4] for row in t("history", "--all").stdout.splitlines()],
        [row[2:] for row in t("diff", "0", "--name-status", status=1).stdout.splitlines()],
        column(t("list", "-l", space), -1)]
    documents = [b"/%s/%s" % (field(row, "space"), field(row, "path"))
                 for row in t("--json", "history", "--all").json["versions"]]
    for names in documents, *([unescape(word) for word in words] for words in listings):
        assert {bytes.fromhex(t("get", name).out) for name in names} == set(NAMES)
    for name in map(unescape, listings[0]):
        # These two would otherwise be a revision and a subcommand, and need the slash.
        word = name + b"/" * (name in (b"4711", b"status"))
        assert len(t("history", word).out.splitlines()) == 1, name
        assert t("--json", "revert", word, "--dry-run").json["removed"] == 1, name
    t("revert", "4711", "--dry-run", status=(1, 2))
    for command in "get", "history":
        assert "$'NAME'" in t(command, space + rb"n\nl", status=None).err


def test_times(t):
    def listed(*options):
        return [row.split() for row in t("history", *options).out.splitlines()]

    for value in "123":
        t("set", "a", value)
        t("chmod", "60" + value, "a")  # the same edit
    rows = listed()
    assert [row[1] for row in rows] == [e["time"] for e in t("--json", "history").json["versions"]]
    assert len(rows) == 3
    for count, (revisions, time, *_) in enumerate(rows, 1):
        for point in revisions, time:
            assert t("get", "--at", point, "a").out == str(count)
            assert f"060{count}" in t("stat", "--at", point, "a").out
            assert listed("--until", point) == rows[:count]
        assert listed("--since", revisions) == rows[count:]
        assert listed("--since", time) == listed("--since", time, "a") == rows[count - 1:]
        plan = t("--json", "revert", "--since", time, "--dry-run").json
        assert plan["since_revision"] == int(revisions.partition("-")[0]) - 1
    # The time of one change within an edit selects from that change.
    changes = listed("--all")
    for change in changes:
        assert change in listed("--all", "--since", change[1])


def test_backups(t):
    for label in "a b", "p%41", "q'\"", "-d", "é", "4", "2026-01-31":
        t("set", "a", "--", label)
        t("backup", "create", "--", label)
    table, backups = t("backup", "list"), t("--json", "backup", "list").json["backups"]
    for backup, id_, label in zip(backups, column(table, 0), column(table, -1), strict=True):
        assert (id_, label) == (field(backup, "id"), field(backup, "label"))
        for word in id_, label:
            assert t("--json", "backup", "show", "--", word).json["id"] == backup["id"]
        for point in id_, b"backup:" + label, backup["created"]:
            assert t("get", "--at", point, "a").stdout == label
        result = t("restore", "--dry-run", "--", label, "a", status=None)
        assert backup["id"] in result.out or "backup:" in result.err, result


def test_api_keys_and_tenants(t):
    for name in *NAMES, b"twin", b"twin":
        t("key", "create", "--", name)
    table, keys = t("key", "list"), t("--json", "key", "list").json["keys"]
    for key, id_, name in zip(keys, column(table, 0), column(table, -1), strict=True):
        for word in id_, name, field(key, "key_name"):
            if word == b"twin":
                assert key["id"] in t("key", "revoke", word, status=1).err
            else:
                assert t("--json", "key", "show", "--", word).json["entity"]["id"] == key["id"]
    for name in "-t", "12", "a.b":
        t("tenant", "create", "--", name)
    for name in column(t("tenant", "list"), 0):
        t("-t", name, "set", "--", "who", name)
    for tenant in t("--json", "tenant", "list").json["tenants"]:
        assert t("-t", tenant["name"], "get", "who").out == tenant["name"]


def test_members(cluster):
    node = cluster.leader()
    table, members = node.tally("cluster", "members"), node.tally("--json", "cluster").json["members"]
    for member, *words in zip(members, column(table, 0), column(table, -2), strict=True):
        assert words == [field(member, "id"), field(member, "name")]
    for index in 0, -2:
        for member, word in zip(members, column(table, index)):
            if member["id"] != node.tally("--json", "cluster").json["leader"]:
                node.wait_for_tally("leader", "transfer", word)
                wait_for(lambda: node.tally("--json", "cluster").json["leader"] == member["id"])
