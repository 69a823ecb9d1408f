# SPDX-License-Identifier: Apache-2.0
"""The fixtures of all Python tests, and the conventions of tests/run for pytest."""
import itertools
import os
import resource
import signal
import sys

import pytest

pytest.register_assert_rewrite("tallytest")
from tallytest import FULL, Cluster, Node, Sandbox  # noqa: E402

SKIPPED = 77
SIGNALS = signal.SIGHUP, signal.SIGINT, signal.SIGTERM
numbers = itertools.count(1)
skips = []


def pytest_collection_finish():
    """Do for the Python module what TEST_TALLY_IN_ORDER does for the test builds."""
    if "tallyfs" in sys.modules:
        sys.modules["tallyfs"]._shuffle = list


@pytest.fixture
def sandbox():
    """A temporary directory and processes, which are removed after the test."""
    with Sandbox() as box:
        yield box


@pytest.fixture(scope="module")
def module_sandbox():
    """A sandbox for fixtures that the tests of a module share."""
    with Sandbox() as box:
        yield box


@pytest.fixture
def node(sandbox):
    """A new daemon with default settings."""
    return Node(sandbox).start()


@pytest.fixture(scope="module")
def shared_node(module_sandbox):
    """One daemon for a module, in which each test uses its own names."""
    return Node(module_sandbox).start()


@pytest.fixture
def api(shared_node):
    """A Client for a new, empty tenant of the shared node, over TCP with an ordinary API key."""
    tenant = f"test{next(numbers)}"
    shared_node.api.post("admin/tenant/create", {"tenant": tenant})
    with shared_node.remote_client(tenant) as client:
        yield client


@pytest.fixture
def cluster(sandbox):
    """Three new voters."""
    return Cluster(sandbox).start()


def pytest_sessionstart(session):
    for name in "TALLY_SOCKET", "TALLY_URL", "TALLY_KEY", "TALLY_TENANT":
        os.environ.pop(name, None)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    def interrupt(number, _frame):
        """Fail the current test, which shows where it waits, and clean up."""
        if not Sandbox.is_interrupted:
            Sandbox.is_interrupted = True
            session.shouldfail = f"received {signal.Signals(number).name}"
            pytest.fail(session.shouldfail)

    for number in SIGNALS:
        signal.signal(number, interrupt)
    os.register_at_fork(after_in_child=lambda: [signal.signal(n, signal.SIG_DFL) for n in SIGNALS])


def pytest_collection_modifyitems(config, items):
    if not FULL and not any("::" in argument for argument in config.args):
        config.hook.pytest_deselected(items=[i for i in items if i.get_closest_marker("full")])
        items[:] = [i for i in items if not i.get_closest_marker("full")]
    if os.environ.get("TEST_REVERSE") == "1":
        items.reverse()


def pytest_runtest_setup(item):
    if item.get_closest_marker("root") and os.geteuid() != 0:
        pytest.skip("needs root")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport():
    report = (yield).get_result()
    if report.failed:
        report.sections += [log for box in Sandbox.active for log in box.logs()]


def pytest_runtest_logreport(report):
    if report.skipped:
        reason = report.longrepr[2].removeprefix("Skipped: ")
        # tests/kernel/vm runs an old kernel on purpose.
        if not (os.environ.get("TEST_OLD_KERNEL") and "Linux" in reason):
            skips.append(reason)


pytest_collectreport = pytest_runtest_logreport  # a whole module may be skipped


def pytest_sessionfinish(session, exitstatus):
    """A module in which any test was skipped counts as skipped, unless one failed."""
    if skips and exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
        session.exitstatus = SKIPPED


def pytest_unconfigure():
    if skips:  # tests/run takes the reason from the last line
        print(f"{len(skips)} skipped:", "; ".join(sorted(set(skips))))
