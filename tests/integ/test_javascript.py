# SPDX-License-Identifier: Apache-2.0
"""The retry loop and the environment of the JavaScript example."""
import os
import socket
import subprocess

import pytest
from tallytest import require, run
from tallytest.process import SOURCE


@pytest.fixture(autouse=True)
def runtime():
    require("node")
    if int(run("node", "-p", "parseInt(process.versions.node)").out) < 26:
        pytest.skip("needs Node.js 26")


def test_a_write_whose_response_is_lost_is_applied_once(node):
    """The first address is dead, the second loses the response, and the third works."""
    with socket.create_server(("127.0.0.1", 0)) as relay, socket.socket(socket.AF_UNIX) as upstream:
        relay.settimeout(120)
        addresses = f"/nonexistent,http://127.0.0.1:{relay.getsockname()[1]},{node.socket}"
        with subprocess.Popen(["node", SOURCE / "doc/examples/javascript/counter.mjs", "n"],
                              env={**os.environ, "TALLY_URL": addresses},
                              stdout=subprocess.PIPE) as counter:
            with relay.accept()[0] as client:
                upstream.connect(str(node.socket))
                for data in iter(lambda: client.recv(4096), b""):
                    upstream.sendall(data)
                    if b"}" in data:  # the end of the body
                        assert upstream.recv(4096)
                        break
            assert counter.stdout.read() == b"1\n"
    with node.client() as api:
        assert api.get("get?key=n")["data"] == "1"


def test_the_tenant_and_the_fence_of_the_environment_apply(node):
    node.tally("tenant", "create", "shop")
    counter = "node", SOURCE / "doc/examples/javascript/counter.mjs", "n"
    env = {"TALLY_SOCKET": node.socket, "TALLY_TENANT": "shop"}
    run(*counter, env=env)
    fence = node.tally("-t", "shop", "lock", "job", "sh", "-c", "echo $TALLY_FENCE").out.strip()
    run(*counter, env={**env, "TALLY_FENCE": fence}, status=1)
    assert node.tally("-t", "shop", "get", "n").out.strip() == "1"
