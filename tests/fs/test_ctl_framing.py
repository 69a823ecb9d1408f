# SPDX-License-Identifier: Apache-2.0
"""How writes to a control file are split into commands. See ctl.sh for the commands."""
import json
import multiprocessing
import os

import pytest

from tallytest import run, wait_for
from tallytest.files import NOBODY, become, fork, get, join, opened, outcome, put
from tallytest.mount import Mount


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


def test_newline_ends_a_command_regardless_of_write_boundaries(here):
    results, responses = bump(here, "b2", " +", "4", "\nb2 -1\nb2")
    assert results == [2, 2, 1, 9]
    assert [r["data"] for r in responses] == ["4", "3"]
    assert get(f"{here}/keys/b2") == b"4"


def test_unterminated_line_runs_at_close(here):
    put(f"{here}/ctl/bump", b"closed 7")
    assert get(f"{here}/keys/closed") == b"7"


def test_failure_gives_a_short_count_and_the_retry_returns_the_error(here):
    results, responses = bump(here, "m 1\nm 1\ntext 1\nm 1\n", "text 1\nm 1\n")
    assert results == [8, "EINVAL"]
    assert get(f"{here}/keys/m") == b"2"
    assert sum("error" in r for r in responses) == 1, "the line ran twice"


def test_shell_retries_a_short_write_and_reports_the_error(here):
    run("bash", "-c", r'printf "s 1\ntext 1\ns 1\n" >"$0"', f"{here}/ctl/bump", status=1)


def test_no_line_runs_after_a_failed_first_one(here):
    assert bump(here, "text 1\nlater 1\n")[0] == ["EINVAL"]
    assert not os.path.exists(f"{here}/keys/later")


def test_syntax_error_has_a_response(here):
    assert bump(here, "one two three\n")[1][-1]["code"] == "TALLY_EINVAL"


@pytest.mark.root
def test_line_that_runs_at_the_last_close_is_still_the_users(sandbox, shared_node):
    def leave_a_line():
        become(NOBODY)
        fd, closed = os.open(f"{mount}/ctl/bump", os.O_WRONLY), multiprocessing.Event()
        writer = fork(lambda: closed.wait() and os.write(fd, b"roots 1"))
        os.close(fd)
        closed.set()
        join(writer)
        wait_for(lambda: b"TALLY_EACCES" in get(f"{mount}/ctl/last_error"), "the refusal")

    mount = Mount(sandbox, shared_node, "shared", "allow_other").start()
    put(f"{mount}/keys/roots", b"1")
    join(fork(leave_a_line))
    assert get(f"{mount}/keys/roots") == b"1"
    assert get(f"{mount}/ctl/last_error") == b"", "root sees the error of another user"
