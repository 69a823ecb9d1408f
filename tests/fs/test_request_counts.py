# SPDX-License-Identifier: Apache-2.0
"""How many requests the everyday shell commands send to the daemon. Each is a round trip, and
counts show a regression that times would hide."""
import pytest

from tallytest import Node, run
from tallytest.mount import Mount

RUNS = 20


@pytest.fixture(scope="module")
def mount(module_sandbox):
    mount = Mount(module_sandbox, Node(module_sandbox).start(), "mount").start()
    (mount.path / "keys/app").mkdir()
    return mount.wait_until_caching()


def requests(node):
    lines = node.api.expect(200, "GET", "/metrics").text.splitlines()
    return sum(int(line.split()[-1]) for line in lines
               if line.startswith("tally_http_requests_total"))


@pytest.mark.parametrize("command, limit", [
    ("echo $n >keys/app/k", 2),
    ("cat keys/app/k", 0),
    ('echo "app/k $((n - 1)) $n" >ctl/cas', 1),
    ("flock keys/app/k true", 2),
], ids=["echo", "cat", "cas", "flock"])
def test_requests_of_a_command(mount, command, limit):
    def requests_per_run():
        mount.wait_until_caching()
        (mount.path / "keys/app/k").write_text("0\n")
        before = requests(mount.node)
        run("sh", "-ec", f'cd "$0"; for n in $(seq {RUNS}); do {command}; done', mount.path)
        # The remainder is for the metrics, the first run and the renewal of the lock session.
        return (requests(mount.node) - before) // RUNS

    # While the machine stalls, the mount may suspend its caching.
    assert min(requests_per_run() for _ in range(3)) <= limit
