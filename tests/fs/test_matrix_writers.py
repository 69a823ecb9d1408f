# SPDX-License-Identifier: Apache-2.0
"""Every writing tool reports a refused command or value in its exit status, and a refused
value leaves the old one in place."""
import errno
import os
import sys

import pytest

from tallytest import FULL, require, run
from tallytest.files import assert_same, cat, fails, get, put

# Ways to copy the file $S to $F, as a shell and its script.
WRITERS = {
    "bash_echo": ["bash", 'echo "$(cat "$S")" >"$F"'],
    "bash_append": ["bash", 'echo "$(cat "$S")" >>"$F"'],
    "bash_printf": ["bash", 'printf "%s\\n" "$(cat "$S")" >"$F"'],
    "dash_echo": ["dash", 'echo "$(cat "$S")" >"$F"'],
    "busybox_echo": ["busybox sh", 'echo "$(cat "$S")" >"$F"'],
    "zsh_echo": ["zsh", 'echo "$(cat "$S")" >"$F"'],
    "cat": ["bash", 'cat "$S" >"$F"'],
    "tee": ["bash", 'tee "$F" <"$S" >/dev/null'],
    "cp": ["sh", 'cp "$S" "$F"'],
    "dd": ["sh", 'dd if="$S" of="$F"'],
    "dd_fsync": ["sh", 'dd if="$S" of="$F" conv=fsync'],
    "dd_notrunc": ["sh", 'dd if="$S" of="$F" conv=notrunc'],
    "dd_append": ["sh", 'dd if="$S" of="$F" conv=notrunc oflag=append'],
    "python": [f"{sys.executable} -IS", """import os
with open(os.environ["F"], "wb") as f: f.write(open(os.environ["S"], "rb").read())"""],
    "perl": ["perl", """local $/; open(I, "<", $ENV{S}); $x = <I>;
        open(F, ">", $ENV{F}) or die; print F $x or die; close F or die"""],
}
# These work only on regular files.
REPLACERS = {
    "sed": ["sh", 'sed -i s/./y/g "$F"'],
    "install": ["sh", 'install -m 666 "$S" "$F"'],
    "mv": ["sh", 'cp "$S" "$F.tmp" && mv "$F.tmp" "$F"'],
    "rsync": ["sh", 'rsync "$S" "$F"'],
    "rsync_inplace": ["sh", 'rsync --inplace "$S" "$F"'],
}
SIZES = [5, 1000, 60000, 65537, 300000] if FULL else [5, 1000, 65537]
OLD = b"old\n"


def write_with(tool, mount, name, data):
    """Return whether the tool reports success."""
    interpreter, script = {**WRITERS, **REPLACERS}[tool]
    require(interpreter.split()[0])
    env = {"S": mount.sandbox.write("source", data), "F": f"{mount}/{name}"}
    result = run(*interpreter.split(), "-e" if tool == "perl" else "-c", script, env=env,
                 status=None)
    print(len(data), "bytes:", result)
    return result.status == 0


@pytest.mark.parametrize("tool", WRITERS)
def test_command_runs_once(here, tool):
    assert write_with(tool, here, "ctl/bump", f"count-{tool} 1\n")
    assert get(f"{here}/keys/count-{tool}") == b"1"


@pytest.mark.parametrize("tool", WRITERS)
def test_failed_command_is_reported(here, tool):
    put(f"{here}/keys/text", b"text")
    fails(errno.EINVAL, put, f"{here}/ctl/bump", b"another kind of error\n")
    assert not write_with(tool, here, "ctl/bump", "text 1\n")
    assert b"TALLY_ENOTINT" in get(f"{here}/ctl/last_error")


@pytest.mark.parametrize("tool", [*WRITERS, *REPLACERS])
def test_value_is_stored(here, tool):
    for size in SIZES:
        put(f"{here}/keys/{tool}", OLD)
        data = b"v" * (size - 1) + b"\n"
        assert write_with(tool, here, f"keys/{tool}", data)
        assert_same(get(f"{here}/keys/{tool}"),
                    b"yyy\n" if tool == "sed" else OLD * tool.endswith("append") + data)


@pytest.mark.parametrize("tool", [*WRITERS, *REPLACERS])
def test_refused_value_is_reported_and_the_old_one_stays(here, tool):
    for size in SIZES:
        # zsh's echo reports only the result of its last write, on any file system.
        if tool == "zsh_echo" and size > 4096:
            continue
        put(f"{here}/keys/{tool}", OLD)
        data = b"v" * (size - 1) + b"\n"
        with here.quota_reached():
            assert not write_with(tool, here, f"keys/{tool}", data)
        left = cat(f"{here}/keys/{tool}")
        # These continue after a refused write, and the last piece may fit.
        is_last_piece = (tool.startswith(("bash", "busybox")) and size > 4096
                         and left and data.endswith(left))
        if tool != "install" and not is_last_piece:  # install first removes the old file
            assert_same(left, OLD)


@pytest.mark.parametrize("command", [
    ["touch"], ["cp", os.devnull], ["mkdir"], ["ln", "-s", "x"],
    [sys.executable, "-ISc", "import os, sys; f = open(sys.argv[1], 'w'); os.fsync(f)"],
], ids=lambda command: os.path.basename(command[0]))
def test_refused_creation_of_an_empty_file_is_reported(here, command):
    put(f"{here}/keys/existing", OLD)
    with here.quota_reached("entries"):
        assert os.strerror(errno.EDQUOT) in run(*command, f"{here}/keys/refused", status=1).err
        assert not os.path.lexists(f"{here}/keys/refused")
        put(f"{here}/keys/existing", b"still")
        assert get(f"{here}/keys/existing") == b"still"
