# SPDX-License-Identifier: Apache-2.0
"""System calls on one value: offsets, unusual names, and attributes while it is open."""
import errno
import os

import pytest

from tallytest import run
from tallytest.files import cat, fails, get, opened, put


def test_names_may_contain_any_byte(here):
    os.mkdir(top := os.fsencode(f"{here}/keys/names/"))
    names = [bytes([b]) + b"x" for b in range(1, 256) if b != ord("/")]
    names += [b"n" * 255, b"...", b".hidden", b" ", b"\xff\xfe", b"a\nb", b"%2F",
              "\u00e4\u00f6\u00fc".encode(), b"user:12345:profile", b"-rf"]
    for name in names:
        put(top + name, name)
    assert sorted(os.listdir(top)) == sorted(names)
    for name in names:
        assert get(top + name) == name
    run("rm", "-r", top)


def test_overlong_names_and_paths_are_refused(here):
    fails(errno.ENAMETOOLONG, put, f"{here}/keys/{'n' * 256}", b"")
    os.makedirs(top := f"{here}/keys/{'d' * 200}/{'d' * 200}")
    fails(errno.ENAMETOOLONG, put, f"{top}/{'d' * 200}", b"")


@pytest.mark.parametrize("by_path", [True, False], ids=["path", "descriptor"])
@pytest.mark.parametrize("change", [
    pytest.param(lambda on: os.utime(on, ns=(0, 12345)), id="utime"),
    pytest.param(lambda on: os.chmod(on, 0o604), id="chmod"),
    pytest.param(lambda on: os.chown(on, 12, 34), id="chown", marks=pytest.mark.root),
])
def test_attribute_change_is_visible_while_the_file_is_open(request, here, change, by_path):
    put(path := f"{here}/keys/{request.node.name}", b"v")
    with opened(path, os.O_RDONLY) as fd:
        change(path if by_path else fd)
        before = os.stat(path)
        assert os.read(fd, 9) == b"v"
    after = os.stat(path)
    assert before == after
    assert (before.st_ctime_ns, before.st_mtime_ns) == (after.st_ctime_ns, after.st_mtime_ns)
