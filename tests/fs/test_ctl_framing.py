# SPDX-License-Identifier: Apache-2.0
"""How writes to a control file are split into commands. See ctl.sh for the commands."""
import errno
import json
import os
import sys

import pytest

from tallytest import require, run
from tallytest.files import fails, get, opened, outcome, put

SHELLS = ["dash", "bash", "busybox sh"]
# Ways to copy the lines of $1 to $0.
BATCH_WRITERS = {
    "cat": 'cat "$1" >"$0"',
    "dd": 'dd if="$1" of="$0"',
    "awk": 'awk 1 "$1" >"$0"',
    "pipe": 'sed -n p "$1" | cat >"$0"',
    "python": f"""{sys.executable} -IS -c 'import sys
with open(sys.argv[1], "w", buffering=8192) as f:
    for line in open(sys.argv[2]): print(*line.split(), file=f)' "$0" "$1" """,
}


def sh(shell, script, *args):
    require(shell.split()[0])
    return run(*shell.split(), "-c", script, *args, status=None).status


def bump(mount, *texts):
    """Write each text to one descriptor of ctl/bump. Return the count or errno of each
    write, and the responses that can be read before the close."""
    with opened(f"{mount}/ctl/bump", os.O_RDWR) as fd:
        results = [outcome(os.write, fd, text.encode()) for text in texts]
        responses = b"".join(iter(lambda: os.read(fd, 100), b""))
    return results, [json.loads(line) for line in responses.splitlines()]


@pytest.fixture(autouse=True)
def key_that_is_not_a_number(here):
    put(f"{here}/keys/text", b"text")


def test_each_line_is_a_command(here):
    _, responses = bump(here, "lines +5\n", "lines -2\n")
    assert [r["data"] for r in responses] == ["5", "3"]


def test_short_write_without_a_newline_is_a_command(here):
    results, responses = bump(here, "short 4", "short 3", "\n", "text 1", "short 1")
    assert results == [7, 7, 1, "EINVAL", 7]
    assert [r.get("data") for r in responses] == ["4", "7", None, "8"]


@pytest.mark.parametrize("shell", SHELLS)
def test_printf_without_a_newline_has_the_status_of_the_command(here, shell):
    script = "printf '%s %s' \"$1\" 2 >\"$0\""
    assert sh(shell, script, f"{here}/ctl/bump", f"printf-{shell[:4]}") == 0
    assert get(f"{here}/keys/printf-{shell[:4]}") == b"2"
    assert sh(shell, script, f"{here}/ctl/bump", "text") != 0


@pytest.mark.parametrize("text", ["doubt 1\ndoubt 1", "doubt ", "doubt 1".rjust(512),
                                  "doubt 1".rjust(5000), 'doubt 1\n{"key": "doubt",\n'],
                         ids=["batch", "blank", "block", "long", "json"])
def test_write_that_may_be_cut_off_fails_and_so_does_its_remainder(here, text):
    assert bump(here, text, "doubt 1\n")[0] == ["EINVAL", "EINVAL"]
    assert here.stored("keys", "doubt") is None
    assert b">ctl/bump" in get(f"{here}/ctl/last_error")


def test_fragment_does_not_run_at_close(here):
    fd = os.open(f"{here}/ctl/bump", os.O_WRONLY)
    os.write(fd, b"whole 1\n" + b"fragment 1".rjust(4088))
    fails(errno.EINVAL, os.close, fd)
    assert here.stored("keys", "whole") == b"1"
    assert here.stored("keys", "fragment") is None


@pytest.mark.parametrize("writer", BATCH_WRITERS)
def test_batch_is_run_whatever_the_buffer_size(here, writer):
    # Cutting a line anywhere would bump another key, or by another amount.
    key = f"batch-{writer}".ljust(60, "x")
    source = here.sandbox.write("batch", f"{key} 1000\n" * 150)
    assert sh("bash", BATCH_WRITERS[writer], f"{here}/ctl/bump", source) == 0
    assert get(f"{here}/keys/{key}") == b"150000"


def test_next_buffer_does_not_run_after_a_failure(here):
    assert bump(here, "text 1\n" + "cut".rjust(4089), "tail 1\n")[0] == ["EINVAL", "EINVAL"]
    assert here.stored("keys", "tail") is None


def test_json_may_span_lines_and_full_buffers(here):
    require("jq")
    for count in 1, 100:
        steps = [{"op": "bump", "key": f"jq-{count}".ljust(40, "x"), "value": 1}] * count
        source = here.sandbox.write("txn", json.dumps({"then": steps}))
        assert sh("dash", 'jq . "$1" >"$0"', f"{here}/ctl/txn", source) == 0
        assert get(f"{here}/keys/{steps[0]['key']}") == b"%d" % count


def test_json_that_bash_writes_line_by_line_fails_and_no_line_runs_as_words(here):
    text = json.dumps({"key": "pretty", "value": "1"}, indent=2)
    before = os.listdir(f"{here}/keys")
    assert sh("bash", 'echo "$1" >"$0"', f"{here}/ctl/setnx", text) != 0
    assert b"jq -c" in get(f"{here}/ctl/last_error")
    assert os.listdir(f"{here}/keys") == before
    assert sh("dash", 'echo "$1" >"$0"', f"{here}/ctl/setnx", text) == 0
    assert get(f"{here}/keys/pretty") == b"1"


def test_failure_gives_a_short_count_and_the_retry_returns_the_error(here):
    results, responses = bump(here, "m 1\nm 1\ntext 1\nm 1\n", "text 1\nm 1\n")
    assert results == [8, "EINVAL"]
    assert get(f"{here}/keys/m") == b"2"
    assert sum("error" in r for r in responses) == 1, "the line ran twice"


@pytest.mark.parametrize("shell", SHELLS)
def test_shell_reports_a_failure_in_the_middle_of_a_batch(here, shell):
    for command in "printf '%s\\n'", "echo":
        assert sh(shell, command + ' "$1" >"$0"', f"{here}/ctl/bump", "s 1\ntext 1\ns 1") != 0


def test_no_line_runs_after_a_failed_first_one(here):
    assert bump(here, "text 1\nlater 1\n")[0] == ["EINVAL"]
    assert not os.path.exists(f"{here}/keys/later")


def test_syntax_error_has_a_response(here):
    assert bump(here, "one two three\n")[1][-1]["code"] == "TALLY_EINVAL"


# busybox cat tries sendfile(2), which reads through the page cache at the file position.
@pytest.mark.parametrize("padding", [0, 3000])
def test_busybox_cat_reads_each_response_whole(here, padding):
    require("busybox")
    script = 'exec 3<>"$0"; for n in 1 2; do echo "$1" >&3; busybox cat <&3; done'
    key = f"sendfile{padding}"
    result = run("sh", "-ec", script, f"{here}/ctl/bump", key + " " * padding)
    assert [json.loads(line)["data"] for line in result.out.splitlines()] == ["1", "2"]
