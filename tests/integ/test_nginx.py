# SPDX-License-Identifier: Apache-2.0
"""contrib/nginx/tally.conf under the real nginx, in front of three nodes, and
contrib/rolling-restart over TCP. The clients never retry, and send no idempotency keys."""
import concurrent.futures
import contextlib
import copy
import http.client
import itertools
import json
import os
import re
import threading
import time
import uuid

import pytest
from tallytest import RAW, SOURCE, Client, Cluster, require, run, wait_for

MIB = 1 << 20
ROLLING_RESTART = SOURCE / "contrib/rolling-restart"


class Site:
    """The cluster, nginx at `url`, and the API keys of a client and an administrator."""

    def __init__(self, sandbox):
        # With a short drain_timeout, only the script's wait saves a slow transfer.
        self.cluster = Cluster(sandbox, symmetric=True, config={
            "drain_timeout": 3, "listen": {"proxies": ["127.0.0.1"]}})
        for node in self.cluster:
            node.public, node.private = (f"127.0.0.1:{sandbox.free_port()}" for _ in range(2))
            node.options += ["--listen-public", node.public, "--listen-private", node.private]
        self.private_urls = [f"http://{node.private}" for node in self.cluster]
        self.start_nginx(sandbox)
        self.cluster.start()
        self.key = self.cluster[1].create_key()
        self.admin_key = self.cluster[1].create_key("--role", "admin")

    def start_nginx(self, sandbox):
        """Change only what the file tells its users to change."""
        self.ca, key = sandbox.certificate("nginx")
        address = f"127.0.0.1:{sandbox.free_port()}"
        self.url = f"https://{address}"
        text = (SOURCE / "contrib/nginx/tally.conf").read_text()
        for pattern, value in (("listen 443", f"listen {address}"),
                               ("/etc/ssl/certs/[^;]*", self.ca), ("/etc/ssl/private/[^;]*", key),
                               *((f"10.0.0.{n}:8080", node.public)
                                 for n, node in enumerate(self.cluster, 1))):
            text = re.sub(pattern, str(value), text)
        home, included = sandbox.dir / "nginx", sandbox.write("nginx/tally.conf", text)
        temporary = " ".join(f"{kind}_temp_path {home}/{kind};"
                             for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        config = sandbox.write("nginx/nginx.conf", f"""
            daemon off; master_process off; pid {home}/pid; events {{}}
            http {{
                # The cache of another site.
                proxy_cache_path {home}/cache keys_zone=all:1m; proxy_cache all;
                access_log off; {temporary} include {included};
            }}""")
        self.error_log = home / "log"
        sandbox.spawn("nginx", "-e", self.error_log, "-c", config, log="nginx")

    def with_new_nginx(self, sandbox):
        """Return a copy whose nginx has seen no failure, and so tries all nodes in order."""
        fresh = copy.copy(self)
        fresh.start_nginx(sandbox)
        wait_for((sandbox.dir / "nginx/pid").exists, "nginx")
        return fresh

    def client(self):
        return Client(self.url, key=self.key, ca=self.ca)


@pytest.fixture(scope="module")
def shared_site(module_sandbox):
    os.environ["PATH"] += ":/usr/sbin"
    require("curl", "jq", "nginx")
    return Site(module_sandbox)


@pytest.fixture
def site(sandbox, shared_site):
    """All nodes run, and tally has set the key "through" by way of nginx."""
    shared_site.cluster.start()[1].wait_for_tally(
        "-u", shared_site.url, "-k", sandbox.write("client.key", shared_site.key),
        "set", "through", "nginx", env={"TALLY_CA": shared_site.ca})
    return shared_site


def test_a_watch_is_not_buffered(site):
    with site.client().stream("watch?prefix=watched") as watch:
        site.client().post("set", {"key": "watched", "value": "x"})
        assert next(x for x in map(json.loads, watch) if x["op"] != "progress")["key"] == "watched"


def test_a_range_reaches_the_node(site):
    site.cluster[1].tally("set", "/blobs/range", "abc")
    assert run("curl", "-s", "--cacert", site.ca, "-H", f"Authorization: {site.key}", "-r", "1-1",
               f"{site.url}/db/api/v1/blob/get?key=range").out == "b"


def test_one_revert_undoes_an_edit_that_was_spread_over_the_nodes(site):
    client, node = site.client(), site.cluster[1]

    def write_burst():
        """Return its directory, unless a pause may have ended the edit."""
        began = time.monotonic()
        for n in range(6):
            client.post("set", {"key": f"spread{began}/{n}", "value": "x"})
        return time.monotonic() - began < 1 and f"spread{began}"

    directory = wait_for(write_burst, "six writes within a second")
    changes = node.tally("--json", "history", directory, "--all").json["versions"]
    assert len({change["node"] for change in changes}) > 1
    assert len({change["author"] for change in changes}) == 1
    edit = node.tally("history", directory).out.splitlines()[-1].split()[0]
    assert "6 removed" in node.tally("revert", directory, edit, "--yes").out


def test_a_hung_node_is_avoided_before_clients_give_up(sandbox, site):
    def remote(*arguments):
        return run("tally", "-u", site.url, "-k", sandbox.dir / "client.key", "--timeout", 30,
                   *arguments, env={"TALLY_CA": site.ca})

    with site.cluster.followers()[0].paused():
        revisions = [remote("--json", "bump", "hung").json["revision"] for _ in range(6)]
    assert remote("get", "hung").out.strip() == "6"
    assert remote("get", "hung", "--at", revisions[0]).out.strip() == "1"


def test_a_hung_node_is_avoided_by_requests_that_may_be_slow(sandbox, site):
    fresh = site.with_new_nginx(sandbox)
    with site.cluster.followers()[0].paused():
        for _ in range(3):
            run("tally", "-u", fresh.url, "-k", sandbox.dir / "client.key", "--timeout", 30,
                "history", "through", env={"TALLY_CA": fresh.ca})


def test_a_websocket_from_the_same_origin(site):
    client = site.client()
    with client.connect() as s, http.client.HTTPResponse(s) as response:
        s.sendall(client.encode("GET", "watch?prefix=ws", Connection="Upgrade", Upgrade="websocket",
                                Sec_WebSocket_Version=13, Origin=site.url,
                                Sec_WebSocket_Key="dGhlIHNhbXBsZSBub25jZQ=="))
        response.begin()
        assert response.status == 101
        assert response.headers["Sec-WebSocket-Accept"] == "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
        client.post("set", {"key": "ws", "value": "x"})
        kind, length = response.fp.read(2)
        assert kind == 0x81 and json.loads(response.fp.read(length))["key"] == "ws"


def test_an_upload_is_streamed(site):
    def chunks():
        return {path.name for node in site.cluster
                for path in node.data.glob("blobs/**/" + "[0-9a-f]" * 32 + "*")}

    def body():
        yield data[:36 * MIB]
        wait_for(lambda: chunks() - before, "a chunk to be stored before the body is complete")
        yield data[36 * MIB:]

    before, data = chunks(), os.urandom(4 * MIB) * 10
    client, target = site.client(), "blob/get?key=large%20file"
    client.post("blob/set?key=large%20file", body(), Content_Type=RAW)
    assert client.expect(200, "GET", target).body == data
    assert client.expect(206, "GET", target, Range="bytes=5-9").body == data[5:10]
    assert client.get("blob/get?key=none", fails=404)["code"]


def test_writes_can_be_repeated_on_any_node(site):
    def repeat(route, method="POST", raw=None, **args):
        headers = {"Idempotency-Key": uuid.uuid4().hex, **({"Content_Type": RAW} if raw else {})}
        first, *others = (  # nginx sends each to another node
            {**site.client().call(method, route, raw or args, **headers), "ctime_ns": 0}
            for _ in range(3))
        assert others == [first, first], (route, first, others)
        return first

    for space in "", "cache/":
        repeat(space + "setnx", key="r", value="1", ttl=600)
        repeat(space + "bump", key="r", value=1)
        repeat(space + "cas", key="r", old_value="2", new_value="3")
        repeat(space + "cad", key="r", old_value="3")
    repeat("txn", then=[{"op": "bump", "key": "r", "value": "1"}])
    repeat("fs/mkdir", path="d")
    repeat("fs/write?path=d/f&excl=1", raw=b"text")
    repeat("fs/rename", **{"from": "d/f", "to": "d/g"})
    repeat("fs/unlink", path="d/g")
    repeat("load", raw=b'{"key":"loaded","value":"1","ttl_ms":600000}\n')
    repeat("events", topic="t", data=1)
    repeat("events?topic=t", "DELETE")
    repeat("lock/open")
    repeat("lock/release", session=repeat("lock/acquire", key="l")["session"])
    digest = repeat("blob/chunk", raw=b"chunk")["hash"]
    repeat("blob/commit?key=c&size=5", raw=bytes.fromhex(digest))


def test_the_nodes_see_the_address_of_the_client(site):
    assert run("curl", "-s", "--noproxy", "*", "--interface", "127.0.0.77", "--cacert", site.ca,
               "-H", "Authorization: Bearer wrong", "-o", os.devnull, "-w", "%{http_code}",
               f"{site.url}/db/api/v1/get?key=a").out == "401"
    wait_for(lambda: any("127.0.0.77" in node.log() for node in site.cluster),
             "the address in a log")


# --- Load. Each function is an endless client that uses the key `name`, and yields after each step.

def counter(client, name):
    for n in itertools.count(1):
        assert client.post("bump", {"key": name, "value": 1})["data"] == str(n), "applied twice"
        assert client.get("get?key=" + name)["data"] == str(n)
        yield


def events(client, name):
    after = 0
    while True:
        sequence = client.post("events", {"topic": name, "data": 1})["sequence"]
        seen = client.get(f"events?topic={name}&from={after}")["events"]
        assert [event["sequence"] for event in seen] == [sequence], seen
        after = sequence
        yield


def lock(client, name):
    while True:
        # A repeated acquisition would open a second session, and find the key locked.
        session = client.post("lock/acquire", {"key": name, "ttl": 300})["session"]
        client.post("lock/release", {"session": session})
        yield


def blob(client, name):
    for n in itertools.count(1):
        data = os.urandom(100000)
        assert client.post("blob/set?key=" + name, data, Content_Type=RAW)["version"] == n
        assert client.expect(200, "GET", "blob/get?key=" + name).body == data
        yield


def slow_blob(client, name):
    def body():  # lasts longer than the script's -d and drain_timeout together
        for _ in range(25):
            yield b"x" * 8192
            time.sleep(0.2)

    for n in itertools.count(1):
        assert client.post("blob/set?key=" + name, body(), Content_Type=RAW)["version"] == n
        yield


@contextlib.contextmanager
def load(site, *kinds):
    """No request may fail or be applied twice. Yields a function that waits until
    every client has finished a step."""
    stop, served = threading.Event(), set()

    def repeat(kind):
        name = uuid.uuid4().hex
        for _ in kind(site.client(), name):
            served.add(name)
            if stop.is_set():
                return

    def wait_for_steps():
        served.clear()
        wait_for(lambda: len(served) == len(kinds) or any(c.done() for c in clients), "the clients")

    with concurrent.futures.ThreadPoolExecutor(len(kinds)) as pool:
        clients = [pool.submit(repeat, kind) for kind in kinds]
        try:
            yield wait_for_steps
        finally:
            stop.set()
    for client in clients:
        client.result()


def test_the_script_reports_why_it_is_refused_and_restarts_nothing(sandbox, site):
    def error(key, urls=site.private_urls):
        return run(ROLLING_RESTART, "-c", "touch ran", *urls, env={"TALLY_KEY": key},
                   cwd=sandbox.dir, status=1).err

    wrong_key = site.admin_key[:-4] + "AAAA"
    assert "authentication failed on http" in error(sandbox.write("k", wrong_key))
    assert "permission denied on http" in error(sandbox.write("k", site.key))
    public = [f"http://{site.cluster[1].public}"]
    assert "permission denied on http" in error(sandbox.write("k", site.admin_key), public)
    assert "cannot open key file" in error("missing.key")
    assert "authentication failed" in error(None)
    assert not (sandbox.dir / "ran").exists()


def test_a_node_whose_restart_command_fails_returns_to_service(sandbox, site):
    result = run(ROLLING_RESTART, "-d", "0", "-c", "false", *site.private_urls,
                 env={"TALLY_KEY": sandbox.write("k", site.admin_key)}, status=1)
    assert "the restart command failed" in result.err
    site.cluster.wait_for_voters()


def test_a_rolling_restart_fails_no_request(sandbox, site):
    """The nodes must remain our children, so the restart command only leaves a request."""
    request, restarted = sandbox.dir / "request", []
    with load(site, counter, counter, counter, events, lock, blob, slow_blob):
        script = sandbox.spawn(
            ROLLING_RESTART, "-c", 'echo "$1 $2" >new && mv new request', "-d", "1", "-p", "1",
            *site.private_urls, env={"TALLY_KEY": sandbox.write("k", site.admin_key)},
            cwd=sandbox.dir, log="script")
        while wait_for(lambda: request.exists() or script.poll() is not None) and request.exists():
            url, host = request.read_text().split()
            request.unlink()
            restarted.append((url, host))
            node = site.cluster.nodes[site.private_urls.index(url)]
            node.stop()
            node.launch()
        assert script.returncode == 0
    assert sorted(restarted) == sorted((url, "127.0.0.1") for url in site.private_urls)
    assert (sandbox.dir / "script/log").read_text().count("pausing") == 2


def test_a_crash_of_each_node_fails_no_request(site):
    def is_ready(client):
        with contextlib.suppress(ConnectionError):
            return client.request("GET", "/readyz").status == 200
        return False

    with load(site, counter, counter, counter, events, lock) as wait_for_steps:
        for node in site.cluster:
            # nginx tries each node twice, which covers one crash but not all three.
            wait_for_steps()
            node.kill()
            node.launch()
            direct = Client(f"http://{node.public}", key=site.key)
            wait_for(lambda: is_ready(direct), f"{node} to be ready")
            # A node that reports readiness must serve the very next request.
            assert direct.get("get?key=through")["data"] == "nginx"
            site.cluster.wait_for_voters()


@pytest.mark.parametrize("size", [1, 2 * MIB])
@pytest.mark.parametrize("has_failed_attempt", [False, True])
def test_a_refusal_does_not_hide_an_attempt_in_doubt(sandbox, site, size, has_failed_attempt):
    fresh = site.with_new_nginx(sandbox)
    if has_failed_attempt:
        site.cluster[1].kill()
    response = fresh.client().request("POST", "set", {"key": "doubt", "value": "x" * size},
                                      X_Tally_Cluster="1" * 32)
    if has_failed_attempt:
        assert response.status in (502, 504)
    else:
        assert response.status == 503 and response.headers["X-Tally-Cluster"]


def test_nodes_that_failed_recently_are_still_tried_twice(site):
    for node in site.cluster:
        node.kill()
    for key in "marks-all-as-failed", "counted":
        site.client().expect(502, "GET", "get?key=" + key)
    attempts = [line for line in site.error_log.read_text().splitlines() if "key=counted" in line]
    for node in site.cluster:
        assert sum(f"//{node.public}/" in line for line in attempts) >= 2, attempts


def test_without_nodes_a_blob_gets_an_error_in_the_format_of_the_api(site):
    for node in site.cluster:
        node.kill()
    site.client().get("blob/get?key=a", fails="EAGAIN")
