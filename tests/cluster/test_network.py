# SPDX-License-Identifier: Apache-2.0
"""Each kind of client against each condition of the network between a host and its cluster.

The clients increment a counter and list a directory, which must be exact or fail. To add a
condition, add a row to PATHS, or a test if it changes over time."""
import contextlib
import os
import signal
import sys
import time

import pytest

from network_site import (LARGE, NAMES, Cli, Clients, Failure, Libtally, Mirror, Mounted, Python,
                          Site)
from tallytest import run, wait_for
from tallytest.mount import NO_FUSE

pytestmark = [pytest.mark.root, pytest.mark.skipif(bool(NO_FUSE), reason=str(NO_FUSE))]
NODES = "https://db1:8080,https://db2:8080,https://db3:8080"
PROXY = "https://proxy:443"
OTHERS = "https://db2:8080,https://db3:8080"


@pytest.fixture(scope="module")
def site(module_sandbox):
    return Site(module_sandbox)


@pytest.fixture(autouse=True)
def healthy_cluster(site):
    site.cluster.start()


def counts(client):
    client.bump()
    client.count += 1
    assert client.stored_count() == client.count


def works(client):
    counts(client)
    assert client.list() == NAMES
    counts(client)


@contextlib.contextmanager
def stopped(*processes):
    for process in processes:
        process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for process in processes:
            process.send_signal(signal.SIGCONT)


# --- Proxies and other servers

def nginx(body):
    return lambda site, sandbox: site.nginx(sandbox, f"server {{ listen 443 ssl; {body} }}")


def haproxy(*lines):
    return lambda site, sandbox: site.haproxy(sandbox, "\n".join(
        ["listen proxy", f"bind :443 ssl crt {site.identity}", *lines]))


def tcp_proxy(*lines):
    return lambda site, sandbox: site.haproxy(sandbox, "\n".join(
        ["listen proxy", "mode tcp", "bind :443", *lines]))


def caching_nginx(site, sandbox):
    """Its other sites have a cache, which ours inherits."""
    site.nginx(sandbox, f"""
        proxy_cache_path {sandbox.dir}/cache keys_zone=all:1m;
        proxy_cache all; proxy_cache_valid 200 10m;
        server {{ listen 443 ssl; location / {{ {TO_DB1} }} }}""")


def hung(start_proxy):
    def start(site, sandbox):
        start_proxy(site, sandbox)
        sandbox.enter_context(site.cluster[1].paused())
    return start


TO_DB1 = "proxy_pass https://10.9.0.1:8080;"
DB1 = "server db1 10.9.0.1:8080 ssl verify none"
DELAY = "tcp-request inspect-delay 1500ms", "tcp-request content accept if WAIT_END"
LIES = """return 200 '{"data":[],"revision":7}';"""
# What runs at the first address, and the further addresses that a client needs.
PATHS = {
    "404": (nginx("return 404;"), OTHERS),
    "200": (nginx(LIES), OTHERS),
    "redirect": (nginx("return 302 https://login.example/;"), OTHERS),
    "401": (nginx("return 401;"), OTHERS),
    "no response": (nginx("return 444;"), OTHERS),
    "nginx without its node": (nginx("location / { proxy_pass https://10.9.0.1:1; }"), OTHERS),
    "HAProxy without its node": (haproxy(), OTHERS),
    "404 after an applied write": (
        haproxy(DB1, "http-request set-var(txn.method) method",
                "http-response return status 404 if { var(txn.method) -m str POST }"), OTHERS),
    "nginx with a hung node": (hung(nginx(f"location / {{ {TO_DB1} }}")), OTHERS),
    "HAProxy with a hung node": (hung(haproxy(DB1)), OTHERS),
    "TCP proxy with a hung node": (hung(tcp_proxy("server db1 10.9.0.1:8080")), OTHERS),
    "stock nginx": (nginx(f"location / {{ {TO_DB1} }}"), ""),
    "caching nginx": (caching_nginx, ""),
    "shared HAProxy": (
        haproxy(DB1, "http-request return status 404 unless { hdr(host) -i proxy }"), ""),
    "slow TLS proxy": (haproxy("mode tcp", DB1, *DELAY), PROXY),
    "slow TCP proxy": (tcp_proxy("server db1 10.9.0.1:8080", *DELAY), PROXY),
}


@pytest.mark.parametrize("path", PATHS)
def test_path(site, sandbox, path):
    start, others = PATHS[path]
    start(site, sandbox)
    Clients(site, sandbox, f"{PROXY},{others}".rstrip(",")).each(works)


def test_the_other_site_of_a_proxy_gets_no_key(site, sandbox):
    log = sandbox.dir / "other.log"
    site.nginx(sandbox, f"""
        server {{ listen 443 ssl default_server; access_log {log} keys; return 404; }}
        server {{ listen 443 ssl; server_name proxy; location / {{ {TO_DB1} }} }}""")
    Clients(site, sandbox, PROXY).each(works)
    assert "tally_" not in log.read_text()


def test_a_proxy_caches_no_value(site, sandbox):
    caching_nginx(site, sandbox)
    client = Cli(site, sandbox, PROXY, 30)
    curl = "curl", "-s", "--noproxy", "*", "--cacert", site.ca, f"{PROXY}/db/api/v1/get?key=dir/a"
    assert '"dir/a"' in client.run(*curl, "-H", f"Authorization: {site.key.read_text().strip()}")
    assert "TALLY_EAUTH" in client.run(*curl)
    assert client.tally("get", client.counter) == "0"
    client.bump()
    assert client.tally("get", client.counter) == "1"


def test_a_whole_blob_is_not_taken_for_a_range(site, sandbox):
    """nginx removes Range from every request that it might cache."""
    caching_nginx(site, sandbox)
    revision = site.admin.tally("--json", "set", "/blobs/ranges", "-",
                                input=b"a" * (4 << 20) + b"b").json["revision"]
    client, = Clients(site, sandbox, PROXY, kinds=[Mounted]).all
    with pytest.raises(Failure, match="Input/output error(?s:.*)proxy has removed"):
        client.shell(f"tail -c 1 $0/history/{revision}/blobs/ranges ||"
                     "{ cat $0/ctl/last_error >&2; false; }")
    with pytest.raises(Failure, match="proxy has removed"):
        client.run(sys.executable, "-c",
                   "import tallyfs; list(tallyfs.Client().download('/blobs/ranges'))")


def other_certificate(site, sandbox):
    certificate, key = sandbox.certificate("other")
    nginx(f"ssl_certificate {certificate}; ssl_certificate_key {key};")(site, sandbox)


# What replaces the node, and what the clients must report.
REPLACEMENTS = {
    "404": (nginx("return 404;"), "status 404 from nginx.*not from tallyd"),
    "200": (nginx(LIES), "status 200 from nginx.*not from tallyd"),
    "no TLS": (lambda site, sandbox: site.nginx(sandbox, "server { listen 443; }"),
               "wrong version number.*does not speak TLS|record layer failure"),
    "another certificate": (other_certificate, "certificate verif"),
}


@pytest.mark.parametrize("replacement", REPLACEMENTS)
def test_another_server_replaces_the_only_node(site, sandbox, replacement):
    start, message = REPLACEMENTS[replacement]

    def sees_no_server(client):  # so the outage begins for another reason than it continues
        if type(client) is Mounted:
            wait_for(lambda: client.shell("df $0") and "is unreachable" in client.mount.log(),
                     "the outage")

    def fails(client):
        for action in [client.list] if type(client) is Mirror else [client.bump, client.list]:
            with pytest.raises(Failure, match=message):
                action()
        if type(client) is Mirror:
            assert (client.copy / "counter").exists()
        if type(client) is Mounted:  # rm -f would take several other errors for absence
            with pytest.raises(Failure, match="rm: .*temporarily unavailable"):
                client.shell("LC_ALL=C rm -f $0/keys/dir/a")

    proxy = nginx(f"location / {{ {TO_DB1} }}")(site, sandbox)
    clients = Clients(site, sandbox, PROXY, timeout=5)
    clients.each(works)
    proxy.kill()
    proxy.wait()
    clients.each(sees_no_server)
    start(site, sandbox)
    clients.each(fails)


def changing_servers(site, sandbox, *sequences):
    """On each of the ports 444 to 446 of db1 and db2, the Nth handshake goes to the Nth server of
    that host's sequence, or to its last. Health probes, which are plain text, go to a node."""
    certificate, key = sandbox.certificate("untrusted")
    untrusted = sandbox.write("untrusted.both", certificate.read_text() + key.read_text())
    hang = ["tcp-request inspect-delay 1h", "tcp-request content accept if WAIT_END"]
    servers = {
        "node": ("", ["server db1 10.9.0.1:8080"]),
        "proxy": ("", ["server proxy 10.9.0.4:443"]),
        "plain": ("", ["mode http"]),
        "untrusted": (f"ssl crt {untrusted}", hang),
        "down": ("", ["tcp-request content reject"]),
        "silent": ("", hang),
        "hung": (f"ssl crt {site.identity}", hang),
    }
    lines = []
    for name, (options, rules) in servers.items():
        lines += [f"listen {name}", "mode tcp", f"bind abns@{name} {options}", *rules]
    for n, sequence in enumerate(sequences, 1):
        lines += [f"listen db{n}", "mode tcp", f"bind 10.9.0.{n}:444-446",
                  "stick-table type integer size 10 store conn_cnt",
                  "tcp-request inspect-delay 1h",
                  "tcp-request content track-sc0 dst_port if { req.ssl_hello_type 1 }",
                  "use-server node unless { sc0_tracked }",
                  *(f"use-server {name} if {{ sc0_conn_cnt {count} }}"
                    for count, name in enumerate(sequence, 1)),
                  f"use-server {sequence[-1]} if TRUE",
                  *(f"server {name} abns@{name}" for name in servers)]
    site.haproxy(sandbox, "\n".join([*lines, "listen ready", "bind :447"]), port=447)


def clients_on_own_ports(site, sandbox, urls, timeout):
    """For changing_servers. A mount or a mirror would make handshakes in the background."""
    def on_port(kind, port):
        return lambda *_: kind(site, sandbox, urls.format(port), timeout)

    return Clients(site, sandbox, urls,
                   kinds=[on_port(Cli, 444), on_port(Libtally, 445), on_port(Python, 446)])


@pytest.mark.parametrize("others", ["", ",https://db2:1"], ids=["alone", "with a dead node"])
@pytest.mark.parametrize("replacement", ["404", "no TLS", "another certificate"])
def test_silence_does_not_hide_the_cause(site, sandbox, replacement, others):
    """The deadline can cut any last attempt short. Here it always does."""
    start, message = REPLACEMENTS[replacement]

    def fails(client):
        with pytest.raises(Failure, match=message):
            client.bump()

    start(site, sandbox)
    changing_servers(site, sandbox, ["proxy", "silent"])
    clients_on_own_ports(site, sandbox, "https://db1:{0}" + others, timeout=3).each(fails)


def test_a_failure_of_tls_ends_with_the_next_handshake(site, sandbox):
    def fails(client):
        with pytest.raises(Failure, match="may have been applied.*timed out"):
            client.bump()

    changing_servers(site, sandbox, ["plain", "hung"])
    clients_on_own_ports(site, sandbox, "https://db1:{0}", timeout=3).each(fails)


def test_a_node_may_return_with_a_better_certificate(site, sandbox):
    """Both nodes fail in TLS, but never at the same time."""
    changing_servers(site, sandbox, ["untrusted", "down", "node"], ["down", "untrusted"])
    clients_on_own_ports(site, sandbox, "https://db1:{0},https://db2:{0}", timeout=30).each(counts)


def test_a_proxy_refuses_large_bodies(site, sandbox):
    def fails(client):
        with pytest.raises(Failure, match="status 413|too large") as failure:
            client.transfer()
        assert "may have been applied" not in str(failure.value)
        works(client)

    nginx(f"client_max_body_size 100k; location / {{ {TO_DB1} }}")(site, sandbox)
    Clients(site, sandbox, PROXY, kinds=[Cli, Mounted, Libtally, Python]).each(fails)


def test_a_proxy_gives_up_on_a_hung_node(site, sandbox):
    """It closes new connections, while the established ones still hang."""
    tcp_proxy("option httpchk GET /healthz",
              "server db1 10.9.0.1:8080 check check-ssl verify none inter 1s")(site, sandbox)
    clients = Clients(site, sandbox, f"{PROXY},{OTHERS}")
    clients.each(works)
    with site.cluster[1].paused():
        wait_for(lambda: "is DOWN" in (sandbox.dir / "haproxy/log").read_text(), "the check")
        clients.each(works)


# --- Name servers

def test_one_address_of_a_name_hangs(site, sandbox):
    with site.cluster[1].paused():
        Clients(site, sandbox, "https://both:8080").each(works)


def test_the_first_name_server_and_the_first_node_are_dead(site, sandbox):
    site.cluster[1].stop()
    with stopped(site.name_servers[0]):
        Clients(site, sandbox, NODES).each(works)


def test_failover_without_a_name_server(site, sandbox):
    clients = Clients(site, sandbox, NODES, kinds=[Mirror, Mounted, Libtally, Python])
    clients.each(works)
    with stopped(*site.name_servers):
        site.cluster[1].kill()
        clients.each(counts)


def test_a_name_moves_while_lookups_are_slow(site, sandbox):
    def move_to(address):
        site.hosts.write_text(f"{others}{address} moving\n")
        for server in site.name_servers:
            server.send_signal(signal.SIGHUP)
        wait_for(lambda: address in run("getent", "ahosts", "moving", status=None).out, "the name")

    others = site.hosts.read_text()
    move_to("10.9.0.1")
    clients = Clients(site, sandbox, "https://moving:8080")
    clients.each(works)
    move_to("10.9.0.2")
    with stopped(site.name_servers[0]):
        site.cluster[1].kill()
        clients.each(counts)


# --- Slow links and outages

def test_a_transfer_may_outlast_the_timeout(site, sandbox):
    def transfers(client):
        assert client.transfer() == LARGE
        works(client)

    clients = Clients(site, sandbox, NODES, timeout=6)
    site.limit_link(sandbox, "3mbit")
    clients.each(transfers)


@pytest.mark.full
def test_a_mount_copies_24_mb_at_2_mbit_under_a_lock(site, sandbox):
    mount, = Clients(site, sandbox, NODES, timeout=10, kinds=[Mounted]).all
    site.limit_link(sandbox, "2mbit", queue="2s")
    mount.tally("lock", "copy", "--", "sh", "-c", f"head -c {24 * LARGE} /dev/urandom >$0/blobs/copy",
                mount.mount)
    assert len(mount.mount.stored("blobs", "copy")) == 24 * LARGE


def test_a_write_waits_for_a_paused_cluster(site, sandbox):
    clients = Clients(site, sandbox, NODES, timeout=90)
    clients.each(works)
    for node in site.cluster:
        node.pause()
        sandbox.callback(node.resume)
    with clients.meanwhile(works):
        with pytest.raises(Failure):  # after more than the default timeout
            clients.all[0].run("tally", "--timeout", 12, "get", "dir/a")
        for node in site.cluster:
            node.resume()


def test_the_host_of_a_node_vanishes(site, sandbox):
    clients = Clients(site, sandbox, f"https://db3:8080,{NODES}")
    clients.each(works)
    run(*site.on_host, *"ip neighbour replace 10.9.0.3 lladdr 02:00:00:00:00:01 dev lan".split())
    sandbox.callback(run, *site.on_host, *"ip neighbour del 10.9.0.3 dev lan".split())
    clients.each(works)


def test_clients_back_off(site, sandbox):
    def fails(client):
        with pytest.raises(Failure):
            client.list()

    clients = Clients(site, sandbox, "https://db1:1", timeout=8, kinds=[Mounted, Libtally, Python])
    clients.each(fails)
    before, began = site.connections_opened(), time.monotonic()
    clients.each(fails)
    assert (site.connections_opened() - before) / (time.monotonic() - began) < 12


@pytest.mark.parametrize("kind", [Cli, Mounted, Libtally, Python])
def test_clients_spread_over_the_nodes(site, sandbox, monkeypatch, kind):
    def both_are_used():
        Clients(site, sandbox, f"{PROXY},https://proxy:444", kinds=[kind]).each(counts)
        return all("POST" in (sandbox.dir / f"{port}.log").read_text() for port in (443, 444))

    monkeypatch.delenv("TEST_TALLY_IN_ORDER")
    site.nginx(sandbox, "".join(f"""server {{
        listen {port} ssl; access_log {sandbox.dir}/{port}.log; location / {{ {TO_DB1} }} }}"""
                                for port in (444, 443)))
    assert any(both_are_used() for _ in range(30))


@pytest.mark.full
def test_fork_beside_threads(site, sandbox):
    def forks(client):
        works(client)
        client.count += client.call("fork", client.counter)
        works(client)

    # The sanitizers' own locks are not safe across a fork.
    kinds = [Python] if os.environ.get("SAN_FLAGS") else [Libtally, Python]
    Clients(site, sandbox, NODES, kinds=kinds).each(forks)
