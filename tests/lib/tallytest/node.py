# SPDX-License-Identifier: Apache-2.0
"""Daemons and clusters."""
import contextlib
import http.client
import json
import os
import re
import shutil
import signal
from pathlib import Path

from .client import Client
from .process import SOURCE, Sandbox, run, tail
from .wait import DEADLINE_S, wait_for


class Node:
    """A tallyd with its data, socket and log in the directory `name` of a sandbox.

    options are command-line arguments, config is the configuration file as text or a
    dict, env changes the environment, and wrapper is a command prefix. They apply to
    every start. `api` is a Client on the socket. A node that still runs at the end of
    its sandbox is stopped, and must exit with status 0.

    Mounts and commands for data use the public listener and an ordinary API key. Unless the
    test configures that listener, it has a loopback port that survives restarts; with TLS,
    set `ca`. With socket_only, no listener is added, and they use the socket."""

    def __init__(self, sandbox, name="node", *options, config=None, env=None, wrapper=(),
                 socket_only=False):
        self.sandbox, self.name = sandbox, name
        self.options, self.env, self.wrapper = list(options), dict(env or {}), list(wrapper)
        self.dir = sandbox.dir / name
        self.dir.mkdir(exist_ok=True)
        self.data, self.socket = self.dir / "data", self.dir / "sock"
        self.socket_only, self.port = socket_only, sandbox.free_port()
        self.process = self.ca = None
        self.configures_listener = False
        self.stops_gracefully = True
        self.api = self.client()
        if config is not None:
            self.options += ["-c", self.configure(config)]

    def __repr__(self):
        return f"<node {self.name}>"

    def configure(self, config):
        """Replace the configuration file, and return its path."""
        text = config if isinstance(config, str) else json.dumps(config, default=str)
        self.configures_listener = bool(re.search(r'\bpublic"?:', text))
        return self.sandbox.write(f"{self.name}/tally.yaml", text)

    def launch(self, *options, env=None):
        """Start the process without waiting. The arguments apply to this start only."""
        assert not self.process, f"{self} is running"
        options = [*self.options, *options]
        if not (self.socket_only or self.configures_listener or "--listen-public" in options):
            options += ["--listen-public", f"127.0.0.1:{self.port}"]
        if not self.data.exists():
            shutil.rmtree(self.dir / "api-keys", ignore_errors=True)
        self.process = self.sandbox.spawn(
            *self.wrapper, "tallyd", "-D", self.data, "-s", self.socket, *options,
            log=self.name, env={**self.env, **(env or {})})
        self.sandbox.callback(self._finish, self.process)
        return self

    def _finish(self, process):
        if self.process is process and self.stops_gracefully and not Sandbox.is_interrupted:
            self.stop()
        self.api.close()

    def start(self, *options, env=None):
        """Launch the node and wait until it is ready."""
        return self.launch(*options, env=env).wait_until_ready()

    def is_ready(self):
        assert self.process.poll() is None, f"{self} exited with status {self.process.returncode}"
        with contextlib.suppress(OSError, http.client.HTTPException), self.client() as client:
            return client.request("GET", "/readyz").status == 200
        return False

    def wait_until_ready(self):
        wait_for(self.is_ready, f"{self} to be ready")
        if not self.socket_only:  # for tests/lib/bin/tally, which may be running
            self.sandbox.write(f"{self.name}/url.new", self.url() + "\n").rename(self.dir / "url")
        return self

    @property
    def pid(self):
        return self.process.pid

    def wait(self):
        """Wait for the process to exit, and return its status."""
        status = self.process.wait(DEADLINE_S)
        self.process = None
        return status

    def stop(self):
        """Stop the node gracefully. It must exit with status 0."""
        self.process.terminate()
        self.resume()
        status = self.wait()
        assert status == 0, f"{self} exited with status {status}:\n{tail(self.dir / 'log')}"

    def kill(self):
        """Crash the node."""
        self.process.kill()
        self.wait()

    def wipe(self):
        """Delete the data of a node that is not running."""
        shutil.rmtree(self.data)

    def pause(self):
        """Send SIGSTOP, and wait until it has taken effect."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def paused(self):
        self.pause()
        try:
            yield
        finally:
            self.resume()

    def admit_all_users(self):
        """Let other users reach the socket."""
        for path, mode in (self.sandbox.dir, 0o711), (self.dir, 0o711), (self.socket, 0o666):
            path.chmod(mode)
        return self

    def log(self):
        """Return what all starts have logged."""
        return (self.dir / "log").read_text(errors="replace")

    def wait_for_log(self, pattern):
        """Wait for a match of the regular expression, and return it."""
        return wait_for(lambda: re.search(pattern, self.log()), f"{self} to log {pattern}")

    def url(self, listener="public"):
        """Return the URL of a TCP listener, which may have been configured with port 0."""
        address, rest = re.findall(rf"listening for HTTP.* {listener}=(\S+)(.*)", self.log())[-1]
        return f"{'https' if 'tls=yes' in rest else 'http'}://{address}"

    def client(self, **options):
        """Return a new Client on the socket."""
        return Client(self.socket, **options)

    def key_file(self, tenant="default"):
        """Return the file of an ordinary API key; see prepare_key in tests/lib/sh/remote.sh."""
        path = self.dir / "api-keys" / tenant
        if not path.exists():
            run("sh", "-c", '. "$0" && prepare_key "$1"', SOURCE / "tests/lib/sh/remote.sh", tenant,
                env={"TALLY_SOCKET": self.socket})
        return str(path)

    def remote_client(self, tenant="default", **options):
        """Return a new Client on the public listener, with that key."""
        key = Path(self.key_file(tenant)).read_text().strip()
        return Client(self.url(), key=key, tenant=tenant, ca=self.ca, **options)

    def remote_env(self, tenant="default"):
        """Return the environment in which the CLI and the libraries connect likewise."""
        return {"TALLY_URL": self.url(), "TALLY_KEY": self.key_file(tenant), "TALLY_CA": self.ca}

    def remote_options(self):
        """Return the same as options of the CLI, for a node without TLS."""
        return ["-u", self.url(), "-k", self.key_file()]

    def tally(self, *arguments, env=None, on_socket=False, **options):
        """Run the client against this node, with the options of run(). Administration always
        uses the socket; tests/lib/bin/tally lists the commands for data."""
        program = "tally" if on_socket or self.socket_only else SOURCE / "tests/lib/bin/tally"
        env = {"TALLY_SOCKET": self.socket, "TALLY_CA": self.ca, **(env or {})}
        return run(program, *arguments, env=env, **options)

    def wait_for_tally(self, *arguments, **options):
        """Repeat a command until it succeeds, and return its Result."""
        def attempt():
            result = self.tally(*arguments, status=None, **options)
            print(result.err, end="")
            return result.status == 0 and result

        return wait_for(attempt, f"tally {arguments} to succeed on {self}")

    def create_key(self, *options):
        """Return a new API key with the name "test"."""
        return self.tally("--json", "key", "create", "test", *options).json["key"]

    def metric(self, name, default=None):
        """Return a Prometheus sample. The name includes any labels."""
        text = self.api.expect(200, "GET", "/metrics").text
        match = re.search(rf"^{re.escape(name)} (\S+)", text, re.M)
        assert match or default is not None, f"{self} has no metric {name}"
        return float(match[1]) if match else default


class Cluster:
    """Nodes n1, n2... on loopback ports. cluster[1] is n1, which the others join.
    If `symmetric`, all have the same options instead, with --bootstrap-expect.
    With a Network, each node runs on its own host.

    The other arguments are those of each Node. `peer` is a node's peer address. At the
    end the nodes are killed, which is faster than handing over the leadership."""

    def __init__(self, sandbox, size=3, *options, symmetric=False, network=None, prefix="n",
                 **settings):
        self.sandbox, self.options, self.settings = sandbox, options, settings
        self.symmetric, self.prefix = symmetric, prefix
        self.secret = sandbox.write(f"secret-{prefix}", os.urandom(32).hex())
        self.nodes = []
        peers = [f"{network.address(n)}:8082" if network else f"127.0.0.1:{sandbox.free_port()}"
                 for n in range(1, size + 1)]
        self.join = ["--join", ",".join(peers if symmetric else peers[:1])]
        if symmetric:
            self.join += ["--bootstrap-expect", size]
        for n, peer in enumerate(peers, 1):
            node = self.add(peer)
            if network:
                node.wrapper += network.wrapper(n)

    def __getitem__(self, number):
        assert number >= 1, "nodes are numbered from 1"
        return self.nodes[number - 1]

    def __iter__(self):
        return iter(self.nodes)

    def add(self, peer=None):
        """Return another node, which joins when it is started."""
        peer = peer or f"127.0.0.1:{self.sandbox.free_port()}"
        join = self.join if self.nodes or self.symmetric else []
        node = Node(self.sandbox, f"{self.prefix}{len(self.nodes) + 1}", "--listen-peer", peer,
                    "--secret-file", self.secret, *join, *self.options, **self.settings)
        node.peer, node.stops_gracefully = peer, False
        self.nodes.append(node)
        return node

    def keep_leader(self):
        """Do not take a stall of the machine for the loss of the leader. Use this unless the
        test waits for an election timeout."""
        for node in self:
            node.env["TALLY_RAFT_ELECTION_TIMEOUT_MS"] = 10000
        return self

    def name_members(self):
        """Make each node use its name in the cluster too, instead of the host name."""
        for node in self:
            node.options += ["--name", node.name]
        return self

    def start(self):
        """Start the nodes that are not running, and wait until all are voters."""
        if not self.symmetric and not self[1].data.exists():
            self[1].start()
        for node in self:
            if not node.process:
                node.launch()
        return self.wait_for_voters()

    def wait_for_voters(self):
        """Wait until each node is ready, and sees all as live voters."""
        def sees_all(node):
            members = node.api.request("GET", "/cluster").json.get("members", [])
            states = [(m["role"], m["status"]) for m in members]
            return states == [("voter", "alive")] * len(self.nodes)

        for node in self:
            node.wait_until_ready()
            wait_for(lambda: sees_all(node), f"{node} to see all voters")
        return self

    def assign(self, node, role):
        """Promote or demote a node until it has this role."""
        roles, node_id = ["spare", "standby", "voter"], node.api.get("/status")["node_id"]

        def step():
            api = self.leader().api
            now, = (m["role"] for m in api.get("/cluster")["members"] if m["id"] == node_id)
            if now != role:
                verb = "promote" if roles.index(now) < roles.index(role) else "demote"
                api.request("POST", "member", {"verb": verb, "id": node_id, "force": True})
            return now == role

        wait_for(step, f"{node} to be a {role}")

    def converge(self):
        """Wait until all nodes are live voters with the same state."""
        def state(node):
            status = node.api.get("/status")
            return status["visible_index"], status["state_hash"]

        self.wait_for_voters()
        wait_for(lambda: len(set(map(state, self))) == 1, "the same state on all nodes")

    def leader(self):
        """Wait until a running node is the leader, and return it. None may be paused."""
        def find():
            return next((node for node in self if node.process and node.is_ready()
                         and node.api.get("/status")["role"] == "leader"), None)

        return wait_for(find, "a leader")

    def others(self, node):
        return [other for other in self if other is not node]

    def followers(self):
        return self.others(self.leader())

    @property
    def urls(self):
        """All public listeners, as a list for `tally -u` and tallyfs."""
        return ",".join(node.url() for node in self)

    @property
    def sockets(self):
        """All sockets, as a list for `tally -s` and tallyfs."""
        return ",".join(str(node.socket) for node in self)
