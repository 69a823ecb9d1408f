# SPDX-License-Identifier: Apache-2.0
"""The programs of earlier releases, built from Git's history."""
from pathlib import Path

import pytest

from tallytest import run
from tallytest.mount import NO_FUSE

HERE = Path(__file__).parent
FORMAT_13 = "657a3c7bf812bb2616445b6c9d75f9286eea0c72"
PREVIOUS = (HERE / "previous-release").read_text().split()[-1]
SKIPPED = 77


def build(commit):
    """Return the directory of that commit's programs, or skip the test."""
    built = run(HERE / "build-commit", commit, status=(0, SKIPPED))
    if built.status or NO_FUSE:
        pytest.skip(NO_FUSE or built.out.strip())
    return Path(built.out.strip())


def environment(commit):
    """Return the variables that select that commit's programs and Python module."""
    directory = build(commit)
    return {"PATH": f"{directory}:/usr/bin:/bin", "PYTHONPATH": f"{directory}/python"}
