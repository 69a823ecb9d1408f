# SPDX-License-Identifier: Apache-2.0
"""Every reading tool gets every byte of every generated file, and stat reports the exact size."""
import itertools
import json
import mmap
import os
import re
import time

import pytest

from tallytest import FULL, run
from tallytest.files import (CREATE, assert_same, cat, fork, get, is_running, join, opened, outcome,
                             put)
from tallytest.mount import Mount

STABLE = """README config cluster/leader/address cluster/self/role cluster/ready cluster/health
    cluster/alarms ctl/cas ctl/bump backups/latest/status backups/latest/manifest.json
    backups/latest/verify backups/latest/data keys/value keys/large keys/empty""".split()
CHANGING = """status.json cluster/status.json metrics/prometheus metrics/json metrics/rates.json
    metrics/history/1m.csv metrics/history/5m.csv metrics/history/1h.csv metrics/history/30d.csv
    debug/threads debug/connections metrics/ops/values metrics/ops/cache metrics/ops/events
    metrics/ops/subscriptions metrics/ops/blobs metrics/ops/system cluster/self/match_index
    cluster/self/lag_entries""".split()
# Commands that copy $0 to the file "copy".
COMMANDS = {
    "cat": 'cat "$0" >copy',
    "cp": 'cp "$0" copy',
    "cp_archive": 'cp -a "$0" copy',
    "cp_dense": 'cp --sparse=never "$0" copy',
    "install": 'install "$0" copy',
    "dd": 'dd if="$0" of=copy',
    "dd_1m": 'dd if="$0" of=copy bs=1M',
    "dd_7": 'dd if="$0" of=copy ibs=7',
    "busybox": 'busybox cat "$0" >copy',
    "head": 'head -c 1000000 "$0" >copy',
    "tail_bytes": 'tail -c +1 "$0" >copy',
    "tail_lines": 'tail -n 100000 "$0" >copy',
    "gzip": 'gzip -c "$0" >packed && gzip -dc <packed >copy',
    "xz": 'xz -0c "$0" >packed && xz -dc <packed >copy',
    "rsync": 'rsync "$0" copy',
    "tar": 'tar cf packed -C "${0%/*}" "${0##*/}" && tar xOf packed >copy',
}


def sendfile(source, copy):
    while os.sendfile(copy, source, None, 65536):
        pass


def copy_file_range(source, copy):
    while count := outcome(os.copy_file_range, source, copy, 65536):
        if isinstance(count, str):
            assert count == "EXDEV"  # not between file systems
            if not os.write(copy, os.read(source, 65536)):
                return


def mapping(source, copy):
    if os.fstat(source).st_size:
        with mmap.mmap(source, 0, mmap.MAP_PRIVATE, mmap.PROT_READ) as m:
            os.write(copy, m[:])


CALLS = {call.__name__: call for call in (sendfile, copy_file_range, mapping)}


def read_with(tool, path):
    """Copy a file to the working directory, and return the content."""
    outcome(os.unlink, "copy")
    if tool in COMMANDS:
        run("sh", "-c", COMMANDS[tool], path)
    else:
        with opened(path, os.O_RDONLY) as source, opened("copy", CREATE) as copy:
            CALLS[tool](source, copy)
    return get("copy")


@pytest.fixture(scope="module")
def here(module_sandbox, shared_node):
    """A mount with a few keys, a backup, a command's response and an API key."""
    mount = Mount(module_sandbox, shared_node, "here", source=shared_node.socket).start()
    for name, data in [("keys/value", b"value\n"), ("keys/empty", b""),
                       ("keys/large", os.urandom(200000)), ("backups/new", b"nightly\n"),
                       ("ctl/bump", b"n 1\n")]:
        put(f"{mount}/{name}", data)
    shared_node.tally("key", "create", "reader")
    return mount


@pytest.fixture(autouse=True)
def in_sandbox(sandbox):
    os.chdir(sandbox.dir)


@pytest.mark.parametrize("name", STABLE)
def test_every_tool_reads_the_same_bytes(here, name):
    path = f"{here}/{name}"
    put("want", want := cat(path))
    for tool in *COMMANDS, *CALLS:
        print(tool)
        assert_same(read_with(tool, path), want)
    for command in 'stat -c %s "$0"', 'du -b "$0"', 'wc -c <"$0"', 'wc -l <"$0"', 'md5sum <"$0"':
        got, local = (run("sh", "-c", command, file).out.split()[0] for file in (path, "want"))
        assert got == local, command
    run("cmp", path, "want")
    run("diff", "-q", path, "want")


@pytest.mark.parametrize("name", CHANGING)
def test_each_copy_of_a_changing_file_is_one_whole_rendering(here, name):
    def churn():
        for i in itertools.count():
            put(f"{here}/keys/churn", b"%d" % i)
            time.sleep(0 if FULL else 0.002)

    writer = fork(churn)
    for tool in ["cat", "cp", "busybox", "rsync", "tar", "sendfile"] * (3 if FULL else 1):
        print(tool)
        text = read_with(tool, f"{here}/{name}").decode()
        assert text.endswith("\n") and "\0" not in text
        if name.endswith("json"):
            assert json.loads(text) is not None
        for line in text.splitlines() if name == "metrics/prometheus" else ():
            assert re.match(r"#|[a-z_]+(\{[^}]*\})? [-+0-9.e]+$", line)
    assert is_running(writer)


@pytest.mark.parametrize("name", ["status.json", "ctl/last_error", "ctl/bump"])
def test_a_rendering_that_changes_during_the_open_is_whole(here, name):
    """sendfile(2) uses the size from the lookup, and the pages that readers may share."""
    def churn():
        for length in itertools.cycle((1, 9, 17)):
            put(f"{here}/keys/churn", b"1" * length)
            put(f"{here}/ctl/bump", b"churn\n")
            outcome(os.mkdir, f"{here}/ctl/{'x' * length}")

    def copy_often():
        for _ in range(500):
            with opened(f"{here}/{name}", os.O_RDONLY) as source:
                with open(os.memfd_create("copy"), "rb") as copy:
                    sendfile(source, copy.fileno())
                    assert_same(os.pread(copy.fileno(), 1 << 20, 0), os.pread(source, 1 << 20, 0))

    writer = fork(churn)
    join(*(fork(copy_often) for _ in range(3)))
    assert is_running(writer)


@pytest.mark.parametrize("name", ["status.json", "cluster/status.json", "limits.json",
                                  "cluster/dashboard.json", "metrics/json", "metrics/prometheus"])
def test_the_size_from_before_the_open_fits_the_text(here, name):
    """BusyBox's tar and cpio copy that many bytes. The pause lets the metrics expire."""
    for length in [1, 99999] * 8:
        size = os.stat(f"{here}/{name}").st_size
        put(f"{here}/keys/churn", os.urandom(length))
        time.sleep(0.04)
        text = get(f"{here}/{name}")
        assert len(text.rstrip()) <= size <= len(text)


def test_tools_copy_the_whole_mount(here):
    run("tar", "cf", "all.tar", "--exclude=keys", "-C", here, ".")
    assert len(run("tar", "tf", "all.tar").out.splitlines()) > 50
    run("rsync", "-a", "--exclude=keys", f"{here}/", "rsync/")
    run("cp", "-r", here, "cp")
    assert run("grep", "-rl", "no_such_text", here, status=1).out == ""
