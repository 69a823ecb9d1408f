# SPDX-License-Identifier: Apache-2.0
"""What tests/run relies on in Python tests: skips, long variants, logs and clean-up. Also
the connections that the fixtures choose."""
import os
import shutil
import subprocess

import pytest
from tallytest import DEADLINE_S, SOURCE, run, wait_for

PYTEST = SOURCE / "tests/lib/pytest"
SAMPLE = """
import os, pathlib, time, pytest, tallytest

def test_skipped():
    tallytest.require("tape-drive")

@pytest.mark.full
def test_long():
    assert False

def test_hanging(node):
    pathlib.Path(os.environ["REPORT"]).write_text(f"{node.pid} {node.sandbox.dir} .")
    time.sleep(600)
"""


@pytest.fixture
def sample(sandbox):
    for name in "conftest.py", "pytest.ini":
        shutil.copy(SOURCE / "tests" / name, sandbox.dir)
    (sandbox.dir / "lib").symlink_to(SOURCE / "tests/lib")
    return sandbox.write("test_sample.py", SAMPLE)


def test_a_skip_is_reported_but_an_omitted_long_test_is_not(sandbox, sample):
    before = set(sandbox.dir.iterdir())
    result = run(PYTEST, sample, "-k", "not hanging", env={"TEST_FULL": None}, status=77)
    assert result.out.splitlines()[-1] == "1 skipped: tape-drive is not installed"
    assert set(sandbox.dir.iterdir()) == before, "the source tree may be read-only"


def test_a_long_test_runs_if_it_is_named(sample):
    assert "1 failed" in run(PYTEST, f"{sample}::test_long", env={"TEST_FULL": None}, status=1).out


def test_a_signal_fails_the_test_shows_the_logs_and_cleans_up(sandbox, sample):
    report = sandbox.write("report", "")
    child = sandbox.spawn(PYTEST, f"{sample}::test_hanging", env={"REPORT": report},
                          stdout=subprocess.PIPE, text=True)
    wait_for(lambda: report.read_text().endswith("."), "the test to start")
    child.terminate()
    output, _ = child.communicate(timeout=DEADLINE_S)
    assert child.returncode == 1 and "received SIGTERM" in output and "node ready" in output
    pid, directory, _ = report.read_text().split()
    assert not os.path.exists(f"/proc/{pid}") and not os.path.exists(directory)


def test_data_commands_use_tcp_and_an_ordinary_key(node):
    node.tally("set", "a", "1")
    node.tally("set", "a", "2", on_socket=True)
    changes = node.tally("history", "--all", "a").out.splitlines()
    assert ["@host " in line for line in changes] == [True, False]
    assert [key["role"] for key in node.api.get("admin/api/list")["keys"]] == ["readwrite"]
    node.socket.unlink()
    assert node.tally("get", "a").out == "2"
