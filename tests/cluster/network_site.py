# SPDX-License-Identifier: Apache-2.0
"""The servers and the clients of test_network.py.

This process moves to a network namespace with the nodes db1 to db3, two name servers and the
proxies. The clients run in another one, the host, which has one link to it. No other program can
use a port in either."""
import contextlib
import ctypes
import itertools
import json
import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tallytest import BUILD, SOURCE, Cluster, require, run, wait_for
from tallytest.mount import Mount
from tallytest.namespace import unshare_mounts

CLONE_NEWNET = 0x40000000
ADDRESSES = {"db1": "10.9.0.1", "db2": "10.9.0.2", "db3": "10.9.0.3", "proxy": "10.9.0.4"}
NAMES = ["dir/a", "dir/b", "dir/c"]
LARGE = 1000000
numbers = itertools.count()


def is_listening(address, port):
    with socket.socket() as probe:
        return probe.connect_ex((address, port)) == 0


class Site:
    def __init__(self, sandbox):
        os.environ["PATH"] += ":/usr/sbin"
        require("ip", "tc", "nsenter", "nginx", "haproxy", "dnsmasq", "openssl")
        if not unshare_mounts() or ctypes.CDLL(None).unshare(CLONE_NEWNET):
            pytest.skip("cannot create namespaces")
        self.sandbox = sandbox
        self._connect_host()
        self._start_name_servers()
        self._start_cluster()

    def _connect_host(self):
        holder = self.sandbox.spawn("unshare", "--net", "sh", "-c", "echo; exec cat",
                                    stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        holder.stdout.readline()
        self.on_host = ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
        run("ip", "-batch", "-", input="\n".join([
            "link set lo up", f"link add lan type veth peer name lan netns {holder.pid}",
            *(f"address add {address}/24 dev lan" for address in ADDRESSES.values()),
            "link set lan up\n"]))
        run(*self.on_host, "ip", "-batch", "-",
            input="address add 10.9.0.100/24 dev lan\nlink set lan up\n")

    def _start_name_servers(self):
        self.name_servers = []
        self.hosts = self.sandbox.write("zone", "".join(f"{a} {n}\n" for n, a in ADDRESSES.items()))
        for address in "10.9.0.1", "10.9.0.2":
            self.name_servers.append(self.sandbox.spawn(
                "dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
                "--local=/#/", "--bind-interfaces", f"--listen-address={address}",
                f"--addn-hosts={self.hosts}", log="dnsmasq"))
            wait_for(lambda: is_listening(address, 53), "a name server")
        for name, text in [("resolv.conf", "nameserver 10.9.0.1\nnameserver 10.9.0.2\nsearch .\n"),
                           ("hosts", "10.9.0.1 both\n10.9.0.2 both\n"), ("host.conf", "multi on\n"),
                           ("nsswitch.conf", "hosts: files dns\n")]:
            run("mount", "--bind", self.sandbox.write(name, text), f"/etc/{name}")

    def _start_cluster(self):
        self.ca, key = self.sandbox.certificate("site", hosts=[*ADDRESSES, "both", "moving"])
        self.identity = self.sandbox.write("identity.pem", self.ca.read_text() + key.read_text())
        self.cluster = Cluster(self.sandbox, socket_only=True, config={
            "tls": {"cert": self.ca, "key": key, "expiry_warning": 0}})
        for n, node in enumerate(self.cluster, 1):
            node.options += ["--listen-public", f"10.9.0.{n}:8080"]
        self.cluster.start()
        self.admin = self.cluster[3]  # which no test stops alone
        self.key = self.sandbox.write("key", self.admin.create_key())
        for name in NAMES:
            self.admin.tally("set", name, name)

    def nginx(self, sandbox, servers):
        """Start nginx with these server blocks, one of which listens on port 443."""
        paths = " ".join(f"{kind}_temp_path {sandbox.dir}/{kind};"
                         for kind in "client_body proxy fastcgi uwsgi scgi".split())
        config = sandbox.write("nginx.conf", f"""
            daemon off; master_process off; pid {sandbox.dir}/nginx.pid; error_log stderr;
            events {{}}
            http {{
                access_log off; log_format keys $http_authorization; {paths}
                ssl_certificate {self.identity}; ssl_certificate_key {self.identity};
                {servers}
            }}""")
        process = sandbox.spawn("nginx", "-e", "stderr", "-c", config, log="nginx")
        wait_for(lambda: is_listening(ADDRESSES["proxy"], 443), "nginx")
        return process

    def haproxy(self, sandbox, sections, port=443):
        """Likewise for HAProxy, with Debian's timeouts."""
        config = sandbox.write("haproxy.cfg", f"""
            global
                maxconn 500
            defaults
                mode http
                timeout connect 5s
                timeout client 50s
                timeout server 50s
            {sections}\n""")
        sandbox.spawn("haproxy", "-db", "-f", config, log="haproxy")
        wait_for(lambda: is_listening(ADDRESSES["proxy"], port), "HAProxy")

    def limit_link(self, sandbox, rate, queue="400ms"):
        for side in [], self.on_host:
            run(*side, *f"tc qdisc add dev lan root tbf rate {rate} burst 16kb latency {queue}".split())
            sandbox.callback(run, *side, *"tc qdisc del dev lan root".split())

    def connections_opened(self):
        """Return how many TCP connections the host has attempted."""
        names, values = [line.split() for line in run(*self.on_host, "cat", "/proc/net/snmp")
                         .out.splitlines() if line.startswith("Tcp:")]
        return int(values[names.index("ActiveOpens")])


class Failure(Exception):
    """A client has reported an error."""


class Client:
    """bump() increments the client's own counter, list() returns the names in dir/, and transfer()
    writes and reads LARGE bytes, and returns their number. Each may raise Failure."""

    def __init__(self, site, sandbox, urls, timeout):
        self.site, self.sandbox, self.urls, self.timeout = site, sandbox, urls, timeout
        self.name = f"{type(self).__name__}{next(numbers)}"
        self.env = {"TALLY_URL": urls, "TALLY_KEY": site.key, "TALLY_CA": site.ca,
                    "PYTHONPATH": SOURCE / "src/python"}
        self.counter, self.count = f"{self.name}/counter", 0
        site.admin.tally("set", self.counter, 0)

    def start(self):
        pass

    def run(self, *command, **options):
        result = run(*self.site.on_host, *command, env=self.env, status=None, **options)
        if result.status:
            raise Failure(result.err)
        return result.out

    def tally(self, *arguments, **options):
        return self.run("tally", "--timeout", self.timeout, *arguments, **options)

    def stored_count(self):
        return int(self.site.admin.wait_for_tally("get", self.counter).out)


class Cli(Client):
    def bump(self):
        self.tally("bump", self.counter)

    def list(self):
        return self.tally("list", "dir/").split()

    def transfer(self):
        self.tally("set", f"/blobs/{self.name}", "-", input=bytes(LARGE))
        return len(self.tally("get", f"/blobs/{self.name}"))


class Mirror(Client):
    """A mirror cannot write, so a running one follows a counter that a node increments."""

    def start(self):
        self.copy = self.sandbox.dir / f"{self.name}.copy"
        self.sandbox.spawn(*self.site.on_host, "tally", "mirror", self.name, self.copy,
                           env=self.env, log=self.name)

    def bump(self):
        value = self.site.admin.tally("--timeout", 60, "bump", self.counter).out.strip()
        file = self.copy / "counter"
        wait_for(lambda: file.exists() and file.read_text().strip() == value, "the mirror")

    def fetch(self, prefix):
        directory = self.sandbox.dir / f"{self.name}.{prefix}"
        self.tally("mirror", "--once", prefix, directory)
        return directory

    def list(self):
        return [f"dir/{name}" for name in sorted(os.listdir(self.fetch("dir")))]

    def transfer(self):
        self.site.admin.tally("set", "large/value", "-", input=os.urandom(LARGE))
        return (self.fetch("large") / "value").stat().st_size


class Mounted(Client):
    def start(self):
        self.mount = Mount(self.sandbox, self.site.admin, self.name, f"keyfile={self.site.key}",
                           f"ca={self.site.ca}", f"timeout={max(self.timeout, 11)}",
                           source=self.urls, wrapper=self.site.on_host).start()

    def shell(self, script):
        try:
            return self.run("sh", "-ec", script, self.mount)
        except Failure as failure:
            raise Failure(f"{failure}{self.mount.log()}") from None

    def bump(self):
        self.shell(f"echo {self.counter} 1 >$0/ctl/bump")

    def list(self):
        return [f"dir/{name}" for name in self.shell("ls $0/keys/dir").split()]

    def transfer(self):
        self.shell(f"head -c {LARGE} /dev/urandom >$0/blobs/{self.name}")
        return int(self.shell(f"cat $0/blobs/{self.name} | wc -c"))


class Libtally(Client):
    command = [BUILD / "tests/cluster/network_client"]

    def start(self):
        self.process = self.sandbox.spawn(
            *self.site.on_host, *self.command, self.timeout, env=self.env, log=self.name,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def call(self, command, key):
        print(command, key, file=self.process.stdin, flush=True)
        outcome, _, result = self.process.stdout.readline().partition(" ")
        assert outcome, f"{self.name} has exited"
        if outcome != "ok":
            raise Failure(result)
        return json.loads(result)

    def bump(self):
        self.call("bump", self.counter)

    def list(self):
        return self.call("list", "dir/")

    def transfer(self):
        return self.call("transfer", f"{self.name}/large")


class Python(Libtally):
    command = [sys.executable, SOURCE / "tests/cluster/network_client.py"]


class Clients:
    """One client of each kind. They act concurrently, since they mostly wait."""

    def __init__(self, site, sandbox, urls, timeout=30, kinds=(Cli, Mirror, Mounted, Libtally, Python)):
        self.all = [kind(site, sandbox, urls, timeout) for kind in kinds]
        self.each(lambda client: client.start())

    @contextlib.contextmanager
    def meanwhile(self, action):
        pool = ThreadPoolExecutor(len(self.all))
        results = {client.name: pool.submit(action, client) for client in self.all}
        pool.shutdown(wait=False)
        yield
        failures = [f"{name}: {result.exception()!r}" for name, result in results.items()
                    if result.exception()]
        assert not failures, "\n".join(failures)

    def each(self, action):
        with self.meanwhile(action):
            pass
