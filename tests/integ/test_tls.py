# SPDX-License-Identifier: Apache-2.0
"""HTTPS: clients, certificate renewal, address filtering and the private listener."""
import contextlib
import os
import re
import shutil
import socket
import ssl
import statistics
import struct
from pathlib import Path

import pytest
import tallyfs
from tallytest import RAW, Client, Node, refused, require, run, tally, wait_for


def settings(sandbox, allow=("0.0.0.0/0", "::/0"), proxies=()):
    return {"listen": {"public": "127.0.0.1:0", "private": "127.0.0.1:0",
                       "allow": allow, "proxies": proxies},
            "tls": {"cert": sandbox.dir / "cert.pem", "key": sandbox.dir / "cert.key"}}


@pytest.fixture
def node(sandbox):
    """It has the key "a", an administrator's API key, and a certificate with serial number 7."""
    sandbox.certificate("cert", 7)
    node = Node(sandbox, config=settings(sandbox), socket_only=True).start()
    node.tally("set", "a", "1")
    node.key = node.create_key("--role", "admin")
    return node


def connect(node, listener="public"):
    return Client(node.url(listener), key=node.key, ca=node.sandbox.dir / "cert.pem")


def remote(node, *arguments, ca="cert.pem", **options):
    """Run tally as on another host."""
    return tally(*arguments, **options, env={
        "TALLY_URL": node.url().replace("127.0.0.1", "localhost"),
        "TALLY_KEY": node.sandbox.write("apikey", node.key), "TALLY_CA": node.sandbox.dir / ca})


def test_small_large_and_streamed_bodies(node):
    client, big = connect(node), os.urandom(9000000)
    client.post("set", {"key": "a", "value": "2"})
    assert client.get("get?key=a")["data"] == "2"
    client.expect(200, "PUT", "blob/set?key=big", big, Content_Type=RAW)
    assert client.expect(200, "GET", "blob/get?key=big").body == big
    with client.stream("watch?prefix=w&progress=100") as watch:
        assert b"progress" in watch.readline()
        node.tally("set", "w1", "x")
        assert b'"key":"w1"' in next(line for line in watch if b"progress" not in line)


def test_tally_transfers_values_and_blobs(sandbox, node):
    big = os.urandom(9000000)
    assert remote(node, "get", "a").out == "1"
    remote(node, "blob", "put", "big", sandbox.write("big", big))
    assert remote(node, "blob", "get", "big").stdout == big
    assert remote(node, "-u", f"https://[::1]:1,{node.url()}", "get", "a").out == "1"


@pytest.mark.parametrize("address", ["0.0.0.0:0", "127.0.0.1:0"])
def test_doctor_warns_of_a_certificate_for_other_hosts(sandbox, address):
    sandbox.certificate("cert")
    config = {**settings(sandbox), "name": "node4", "listen": {"public": address}}
    node = Node(sandbox, config=config).start()
    for host, is_named in [("node1", False), ("node4", True), ("node40", False),
                           ("NODE4.example.org", True), ("*.example.org", True),
                           (socket.gethostname(), True), ("node1,IP:203.0.113.9", False)]:
        sandbox.certificate("cert", hosts=["localhost", host])
        node.stop()
        node.start()
        warns = "does not name its host" in node.tally("doctor", status=None).out
        assert warns == (not is_named and address == "0.0.0.0:0"), host
        assert "does not name" not in node.tally("status").out


def test_curl_connects_only_if_it_trusts_the_certificate(sandbox, node):
    require("curl")
    curl = "curl", "-sSf", "--noproxy", "*", node.url() + "/healthz"
    assert run(*curl, "--cacert", sandbox.dir / "cert.pem").json == {"status": "ok"}
    assert run(*curl, status=None).status != 0


def test_tally_verifies_the_certificate(sandbox, node):
    sandbox.certificate("other", 8)
    assert "certificate verification failed" in remote(node, "get", "a", ca="other.pem", status=1).err


def send_hello(node, before_rest=lambda: None, source="127.0.0.1"):
    """Return a socket on which a handshake has begun."""
    hello = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(
            ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
    connection = socket.create_connection(("127.0.0.1", int(node.url().rpartition(":")[2])),
                                          source_address=(source, 0))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.sendall(hello.read(1))
    before_rest()
    connection.sendall(hello.read())
    return node.sandbox.enter_context(connection)


def test_an_abandoned_handshake_is_skipped(node):
    def pause_after_reading():
        connect(node).get("get?key=a")
        node.pause()

    split, whole, awaited = send_hello(node, pause_after_reading), send_hello(node), send_hello(node)
    for abandoned in split, whole:
        abandoned.shutdown(socket.SHUT_WR)
    node.resume()
    assert awaited.recv(1) and not split.recv(1) and not whole.recv(1)


@pytest.mark.full
def test_requests_precede_handshakes(node):
    """The processor time in the node's own response shows how many it had performed."""
    cpu = "process_cpu_seconds_total"
    before = node.metric(cpu)
    with socket.socket(socket.AF_UNIX) as local:
        with node.paused():
            hellos = [send_hello(node) for _ in range(500)]
            local.connect(str(node.socket))
            local.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
        between = float(re.search(rf"^{cpu} (\S+)", local.makefile().read(), re.M)[1])
    assert all(hello.recv(1) for hello in hellos)
    assert between - before < node.metric(cpu) - between


def test_a_flood_from_one_host_does_not_starve_others(node):
    def age_of_response_ms(connection):  # tcpi_last_data_recv
        return struct.unpack("52xI", connection.getsockopt(socket.SOL_TCP, socket.TCP_INFO, 56))[0]

    with node.paused():
        flood = [send_hello(node) for _ in range(50)]
        # Any one of them may share the flood's queue.
        others = [send_hello(node, source=f"127.0.0.{n}") for n in range(2, 7)]
        flood += [send_hello(node) for _ in range(300)]
    assert all(hello.recv(1) for hello in flood + others)
    assert statistics.median(map(age_of_response_ms, flood)) < max(map(age_of_response_ms, others))


def test_plain_http_gets_an_explanation(node):
    assert "https://" in Client(node.url().replace("https", "http")).request("GET", "get?key=a").text


def test_only_the_private_listener_serves_administration(node):
    refused(connect(node).request("GET", "admin/api/list"), 403, "listen.private")
    assert "test" in connect(node, "private").expect(200, "GET", "admin/api/list").text


def test_every_request_has_an_id(node):
    def request_id(given):
        return connect(node).expect(200, "GET", "get?key=a", X_Request_Id=given).headers["X-Request-Id"]

    assert request_id("job-17") == "job-17"
    for unusable in None, "job 17":
        assert re.match("[0-9a-f]{16}", request_id(unusable))


def test_a_reload_applies_a_renewed_certificate_and_rejects_an_invalid_one(sandbox, node):
    def serial(trusted):
        with Client(node.url(), ca=trusted).connect() as s:
            return s.getpeercert()["serialNumber"]

    old = shutil.copy(sandbox.dir / "cert.pem", sandbox.dir / "old.pem")
    new, key = sandbox.certificate("new", 8)
    assert serial(old) == "07"
    shutil.copy(new, sandbox.dir / "cert.pem")
    assert "cert.key" in node.tally("reload", status=1).err
    assert serial(old) == "07"
    shutil.copy(key, sandbox.dir / "cert.key")
    node.tally("reload")
    assert serial(new) == "08"


def issue(sandbox, name, issuer=None, *extensions, subject="node", clock=None):
    """Create NAME.pem and NAME.key. The certificate is valid for two days from `clock`."""
    path = sandbox.dir / name
    signer = ["-CA", sandbox.dir / f"{issuer}.pem", "-CAkey", sandbox.dir / f"{issuer}.key"]
    run(*["faketime", clock] * bool(clock), "openssl", "req", "-x509", "-config", "/dev/null",
        *"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2".split(),
        "-subj", f"/CN={subject}", *signer * bool(issuer), "-keyout", f"{path}.key",
        "-out", f"{path}.pem", *(word for e in extensions for word in ("-addext", e)))


def install(sandbox, issuer="ca", names="DNS:db.example.org,IP:127.0.0.1", usage="serverAuth",
            chain=None, **options):
    issue(sandbox, "cert", issuer, f"subjectAltName={names}", f"extendedKeyUsage={usage}", **options)
    with open(sandbox.dir / "cert.pem", "a") as file:
        file.write((sandbox.dir / f"{chain}.pem").read_text() if chain else "")


ADDRESS, WILDCARD = {"names": "IP:127.0.0.1"}, {"names": "DNS:*.example.org,IP:127.0.0.1"}
RENEWALS = {  # the present certificate, the new one, and the reason for a refusal
    "same": ({}, {}, None),
    "expired": ({}, {"clock": "3 days ago"}, "has expired"),
    "early": ({}, {"clock": "tomorrow"}, "not yet valid"),
    "expired_chain": ({}, {"issuer": "stale", "chain": "stale"}, "has expired"),
    "for_clients": ({}, {"usage": "clientAuth"}, "TLS server"),
    "lacks_name": ({}, ADDRESS, "name db.example.org"),
    "lacks_address": ({}, {"names": "DNS:db.example.org,DNS:127.0.0.1"}, "address 127.0.0.1"),
    "to_wildcard": ({}, WILDCARD, None),
    "same_wildcard": (WILDCARD, WILDCARD, None),
    "from_wildcard": (WILDCARD, {}, "name *.example.org"),
    "to_common_name": ({}, {**ADDRESS, "subject": "db.example.org"}, None),
    "lacks_common_name": (ADDRESS, {}, "name node"),
    "unused_common_name": ({}, {"subject": "other"}, None),
    "address_as_common_name": ({**ADDRESS, "subject": "127.0.0.1"}, {}, None),
    "text_as_common_name": ({**ADDRESS, "subject": "Our node"}, {}, None),
    "other_ca": ({}, {"issuer": "other"}, "not trusted"),
    "self_signed": ({}, {"issuer": None}, "not trusted"),
    "lacks_intermediate": ({}, {"issuer": "middle"}, "not trusted"),
    "has_intermediate": ({}, {"issuer": "middle", "chain": "middle"}, None),
    "from_the_system": ({"issuer": "public"}, {"issuer": "other"}, "not trusted"),
    "to_the_system": ({}, {"issuer": "public"}, None),
    "unknown_trust": ({"issuer": "other"}, {"issuer": None}, None),
    "after_expiry": ({"clock": "3 days ago"}, {**ADDRESS, "issuer": None}, None),
    "without_tls": ({}, None, "tls.cert is not set"),
}


@pytest.mark.parametrize("case", RENEWALS)
def test_a_reload_does_not_lock_clients_out(sandbox, case):
    def served():
        return ssl.get_server_certificate(("127.0.0.1", int(node.url().rpartition(":")[2])))

    require("faketime")
    present, new, reason = RENEWALS[case]
    for name, issuer in dict(ca=None, other=None, public=None, middle="ca", stale="ca").items():
        issue(sandbox, name, issuer, "basicConstraints=CA:TRUE", subject=name,
              clock="3 days ago" if name == "stale" else None)
    install(sandbox, **present)
    node = Node(sandbox, config=settings(sandbox),
                env={"SSL_CERT_FILE": sandbox.dir / "public.pem"}).start()
    before, config = served(), {**settings(sandbox), "max_conns": 77}
    if new is None:
        del config["tls"]
    else:
        install(sandbox, **new)
    node.configure(config)
    result = node.tally("reload", status=1 if reason else 0)
    assert (served() == before) == bool(reason)
    assert bool(re.search(r"max_conns\W+77\b", node.tally("config").out)) == (not reason)
    if reason:
        assert reason in result.err and "restart" in result.err
        node.stop()
        node.start()


def is_degraded_by(node, text):
    status = node.tally("--json", "status", status=None).json
    return status["verdict"] == "degraded" and any(text in r["message"] for r in status["reasons"])


def expect_alarm(node, text):
    wait_for(lambda: is_degraded_by(node, text), f"the alarm: {text}")
    assert re.search(f"^WARN .*{text}", node.tally("doctor", status=(1, 2)).out, re.M)


def test_an_expiring_certificate_degrades_the_verdict(node):
    expect_alarm(node, "certificate expires at")
    node.tally("config", "tls.expiry_warning", "1d")
    wait_for(lambda: "certificate expires" not in node.tally("--json", "status", status=None).out)


def test_clients_skip_a_node_with_an_expired_certificate_or_without_tls(sandbox, node):
    pem, key = sandbox.dir / "cert.pem", sandbox.dir / "cert.key"
    request = run("openssl", "req", "-new", "-key", key, "-subj", "/CN=expired").stdout
    require("faketime")
    expired = run("faketime", "3 days ago",
                  "openssl", "x509", "-req", "-CA", pem, "-CAkey", key, "-days", "1", "-extfile",
                  sandbox.write("extensions", "subjectAltName=IP:127.0.0.1"), input=request).stdout
    env = {"TALLY_TLS_CERT": sandbox.write("expired.pem", expired), "TALLY_TLS_KEY": key}
    old = Node(sandbox, "expired", "--listen-public", "127.0.0.1:0", env=env).start()
    expect_alarm(old, "it expired at")
    plain = Node(sandbox, "plain", "--listen-public", "127.0.0.1:0").start()
    urls = old.url(), plain.url().replace("http", "https"), node.url()
    remote(node, "-u", ",".join(urls), "set", "a", "2")
    assert node.tally("get", "a").out == "2"
    result = remote(node, "-u", f"{old.url()},{old.url()}", "get", "a", status=1)
    assert "certificate has expired; renew" in result.err
    python = tallyfs.Client(old.url(), ca_file=str(pem))
    pytest.raises(tallyfs.Denied, python.get, "a").match("has expired.*; renew")
    # Every member shows this advice, so it must not refer to the reader's node.
    assert "renew` on that node" in old.tally("--json", "status", status=None).out
    # The certificate is blamed, although another node is down.
    assert "certificate has expired" in remote(
        node, "-u", f"{old.url()},https://127.0.0.1:1", "get", "a", status=None).err


def test_an_unusable_ca_file_is_named_with_the_reason(sandbox, node):
    assert "absent.pem: No such file" in remote(node, "get", "a", ca="absent.pem", status=None).err
    with pytest.raises(FileNotFoundError, match="absent.pem"):
        tallyfs.Client(node.url(), ca_file=str(sandbox.dir / "absent.pem"))
    invalid = sandbox.write("invalid.pem", "text\n")
    assert "invalid.pem: no certificate" in remote(node, "get", "a", ca=invalid, status=None).err
    with pytest.raises(ssl.SSLError, match="invalid.pem.*no certificate"):
        tallyfs.Client(node.url(), ca_file=str(invalid))


def test_an_address_that_is_not_allowed_cannot_connect(sandbox, node):
    node.configure(settings(sandbox, allow=["192.0.2.0/24", "::1"]))
    node.tally("reload")
    with pytest.raises((ConnectionError, ssl.SSLError)):
        connect(node).get("get?key=a")
    node.wait_for_log("connection refused: the address is not in listen.allow")
    node.configure(settings(sandbox, allow=["127.0.0.0/8"]))
    node.tally("reload")
    assert connect(node).get("get?key=a")["data"] == "1"


def test_the_address_behind_trusted_proxies_must_be_allowed(sandbox, node):
    def status(*forwarded):
        with connect(node).connect() as s:
            lines = "\r\nX-Forwarded-For: ".join(forwarded) or None
            s.sendall(connect(node).encode("GET", "get?key=a", X_Forwarded_For=lines))
            return int(s.recv(4096).split()[1])

    node.configure(settings(sandbox, allow=["127.0.0.0/8", "198.51.100.7"],
                            proxies=["127.0.0.1", "198.51.100.0/30"]))
    node.tally("reload")
    assert status() == 200
    assert status("203.0.113.5") == 403
    assert status("203.0.113.5, 198.51.100.7, 198.51.100.1") == 200
    assert status("198.51.100.7", "203.0.113.5") == 403


@pytest.mark.parametrize("files, error", [
    ({"cert": "cert.pem"}, "bad.yaml:[12]: tls"),
    ({"cert": "garbage", "key": "cert.key"}, "bad.yaml:[12]: tls"),
    ({"cert": "none", "key": "none"}, "none: No such file"),
], ids=["no_key", "no_certificate", "missing"])
def test_unusable_files_are_reported(sandbox, files, error):
    sandbox.certificate("cert")
    sandbox.write("garbage", os.urandom(9000))
    config = "tls: {%s}" % ", ".join(f"{k}: {sandbox.dir / v}" for k, v in files.items())
    result = run("tallyd", "-c", sandbox.write("bad.yaml", config), "-D", sandbox.dir / "data",
                 "-s", sandbox.dir / "sock", "--check-config", status=2)
    assert re.search(error, result.err)


# --- Traffic that a network or an attacker can produce, but client libraries do not

class Session:
    """TLS in memory, so that the test decides which bytes are sent, and when."""

    def __init__(self, node):
        self.sock = Client(node.url().replace("https", "http")).connect()
        context = ssl.create_default_context(cafile=node.sandbox.dir / "cert.pem")
        self.received, self.pending = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.received, self.pending, server_hostname="localhost")

    def output_of(self, operation):
        """Begin an operation, and return the bytes that it would send."""
        with contextlib.suppress(ssl.SSLWantReadError):
            operation()
        return self.pending.read()

    def complete(self, operation, *arguments):
        while True:
            try:
                result = operation(*arguments)
                self.sock.sendall(self.pending.read())
                return result
            except ssl.SSLWantReadError:
                self.sock.sendall(self.pending.read())
                data = self.sock.recv(65536)
                assert data, "the daemon closed the connection"
                self.received.write(data)

    def check_health(self):
        self.complete(self.tls.do_handshake)
        self.complete(self.tls.write, b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
        assert self.complete(self.tls.read, 1000).startswith(b"HTTP/1.1 200")


def queues(local, remote):
    """Count the bytes of a connection that are unacknowledged, and unread."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return next(([int(n, 16) for n in r[4].split(":")] for r in rows
                 if [int(address.split(":")[1], 16) for address in r[1:3]] == [local, remote]),
                (1, 1))  # the table changes while it is read


def test_the_second_part_of_a_client_hello_may_resemble_http(node):
    letter = None
    while not letter:
        session = Session(node)
        hello = session.output_of(session.tls.do_handshake)
        letter = re.compile(rb"[A-Z]").search(hello, 100)
    session.sock.sendall(hello[:letter.start()])
    ours, theirs = session.sock.getsockname()[1], session.sock.getpeername()[1]
    wait_for(lambda: not queues(ours, theirs)[0] and not queues(theirs, ours)[1],
             "the daemon to read the first part")
    session.sock.sendall(hello[letter.start():])
    session.check_health()


def test_data_after_close_notify_is_not_buffered(node):
    def resident():
        return int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1]) << 10

    session = Session(node)
    session.check_health()
    session.sock.sendall(session.output_of(session.tls.unwrap))
    session.sock.settimeout(20)
    before = resident()
    with contextlib.suppress(OSError):  # closing the connection is also correct
        for _ in range(1000):
            session.sock.sendall(bytes(100000))
    assert resident() - before <= 40 << 20
