# SPDX-License-Identifier: Apache-2.0
"""What the fuzzers of the API and of the control files share: a cluster, its callers, and the
conditions that no request may violate.

Leaks are found in two ways. What a caller writes has the mark of its tenant. And each tenant
has a *vault*: a private directory outside the keys' prefix, whose contents have the mark CANARY.
Only the callers that must be refused get its paths, inode numbers and hashes, since the others
could move its contents to where anyone may read them.

The API key with an owner is the only caller of its tenant. Whatever it does there, an entry either
belongs to that owner, or is as the test has planted it."""
import base64
import collections
import contextlib
import dataclasses
import functools
import json
import os
import random
import re
import stat
from pathlib import Path
from urllib.parse import quote

from . import openapi
from .client import JSON, Client
from .conditions import FORCED_WAITS, deal
from .files import NOBODY
from .generator import FILES, ROUTES, Generator, Memory, Request, members
from .node import Cluster
from .process import seed
from .wait import wait_for

LEFT_OUT = {
    "shutdown": "stops the node",
    "member": "can remove the node",
    "join": "adds a member that does not exist",
}
TENANTS = "default", "acme", "solo"
OWNER = 1000, 100
PLANTED, PLANTED_FILES = "written by root", ("b", "z/a", "app/b")
# What `backups` permits. That excludes a download, since these backups are not encrypted.
BACKUP_RIGHTS = {"backup_new", "backup_list", "backup_survey", "backup_show", "backup_status",
                 "backup_verify", "backup_verify_status", "backup_drill", "backup_drill_status",
                 "archive_ranges", "archive_status"}
PREFIX, VAULT, VAULT_UID, CANARY = "app/", "app0vault", 4242, "CANARY"
ROUND = 500  # requests between two inspections
RESPONSE_S = 60


@dataclasses.dataclass
class Caller:
    name: str
    tenant: str
    role: str
    listener: str = None  # of a caller on TCP
    prefix: str = ""
    uid: int = None  # of an ordinary user on the socket
    rights: dict = dataclasses.field(default_factory=dict)  # more arguments of key_create
    vouched: str = None  # the X-Tally-Caller whose credential it has, in place of host_key
    key: str = None
    host_key: str = None
    generator: Generator = None

    @property
    def is_cluster_admin(self):
        return self.role == "admin" and (not self.key or self.tenant == "default")

    @property
    def has_owner(self):
        return "owner" in self.rights

    @property
    def may_open_vault(self):
        is_user = self.uid or self.vouched or self.has_owner
        return not self.prefix and not is_user and self.role != "none"


def all_callers():
    callers = [Caller("root", "default", "admin"),
               Caller("operator", "default", "admin", "private"),
               Caller("writer", "default", "readwrite", "public"),
               Caller("app-writer", "default", "readwrite", "public", PREFIX),
               Caller("app-reader", "default", "readonly", "private", PREFIX),
               Caller("acme-admin", "acme", "admin", "private"),
               Caller("acme-app", "acme", "readwrite", "private", PREFIX),
               Caller("acme-reader", "acme", "readonly", "public"),
               Caller("cron", "default", "readwrite", "private", rights={"backups": True}),
               Caller("squashed", "solo", "readwrite", "public", rights={"owner": "%d:%d" % OWNER}),
               Caller("guest", "default", "readwrite", "private", rights={"role": "admin"},
                      vouched="1001:1001:1000"),
               Caller("acme-guest", "acme", "readwrite", "public", PREFIX, vouched="1000:1000"),
               Caller("anonymous", "default", "none", "public")]
    if os.geteuid() == 0:
        callers.append(Caller("user", "acme", "readwrite", uid=1000))
    return callers


def has_role(caller, operation):
    if caller.rights.get("backups") and operation in BACKUP_RIGHTS:
        return True
    roles = ["none", "readonly", "readwrite", "admin"]
    return roles.index(caller.role) >= roles.index(ROUTES[operation][0].spec["x-role"])


def weight(operation):
    """More arguments allow more combinations. Administration is slow, and often destructive."""
    route = ROUTES[operation][0]
    count = sum(not argument.is_common for argument in route.arguments.values())
    count += 6 * ("point" in route.arguments)
    return (0.3 + count) / (10 if route.spec["x-role"] == "admin" else 1)


@functools.cache
def response_schema(route, outcome, kind):
    content = openapi.resolve(route.spec["responses"][outcome]).get("content", {})
    assert kind in content, f"the content type {kind} is not documented"
    return openapi.strict(content[kind]["schema"])


def parse_response(route, succeeded, kind, body):
    """Validate a body against its schema, and return its JSON values."""
    schema = response_schema(route, "2XX" if succeeded else "default", kind)
    if kind not in (JSON, openapi.NDJSON):
        return []
    values = [json.loads(text) for text in ([body] if kind == JSON else body.splitlines())]
    for value in values:
        problems = openapi.problems(value, schema)
        assert not problems, f"the response violates its schema: {problems[:8]}"
    return values


def check_privileges(request, values):
    """Whichever user a key names, it creates no device, and no set-ID file but of nobody."""
    name = request.route.name
    if name == "fs_mknod":
        assert values[0]["type"] in ("fifo", "socket"), "a key has created a device"
    # As with utimensat(2), a file that root has made set-ID stays so when its times change.
    if name == "fs_setattr" and not request.arguments.keys() & {"size", "perm", "uid", "gid"}:
        return
    if name in ("fs_write", "fs_setattr") and values[0]["type"] == "file":
        mode = int(values[0]["mode"], 8)
        assert not mode & stat.S_ISUID or values[0]["uid"] == NOBODY, "a set-user-ID file"
        assert not mode & stat.S_ISGID or values[0]["gid"] == NOBODY, "a set-group-ID file"


def check_backup_rights(caller, request):
    """Check a successful request of an API key other than the cluster administrator's."""
    name, arguments = request.route.name, request.arguments
    assert not arguments.get("rebuild"), "a key has browsed a backup"
    assert name != "key_create" or not arguments.get("backups"), "a tenant has reached the backups"
    if name in BACKUP_RIGHTS:
        assert caller.rights.get("backups"), "the key lacks the right to use backups"
        assert arguments.get("X-Tally-Caller", "0:0") == "0:0", "any user of a mount can back up"


def check_credential(request):
    """Check a successful request of a user for whom a host has vouched."""
    assert request.route.name not in ("credential", "alias_create", "alias_revoke", "key_create"), \
        "a credential has obtained another, or has changed its key"
    assert "X-Tally-Caller" not in request.arguments, "a credential has named another user"


def busy_threads(node):
    names = []
    for path in Path(f"/proc/{node.pid}/task").glob("*/stat"):
        with contextlib.suppress(OSError):
            names += re.findall(r"\((.*)\) R ", path.read_text())
    return names


class Fuzzer:
    """A subclass defines send(caller, request), which passes the response to judge()."""

    def __init__(self, sandbox, callers, operations):
        self.random = random.Random(seed())
        self.callers = callers
        self.operations = [name for name in operations if name not in LEFT_OUT]
        self.weights = [weight(name) for name in self.operations]
        self.succeeded, self.sent = collections.Counter(), collections.Counter()
        self.recent = collections.deque(maxlen=40)
        self.cluster = Cluster(sandbox, 3, symmetric=True, config={
            "listen": {"public": "127.0.0.1:0", "private": "127.0.0.1:0"},
            "archive": {"dir": sandbox.dir / "archive"}})
        for node, drawn in zip(self.cluster, deal(self.random, 3, TEST_FORCED_WAITS=FORCED_WAITS)):
            print(node.name, "has", drawn)
            node.env |= drawn
        self.cluster.name_members().keep_leader().start()
        self.urls = {(node, listener): node.admit_all_users().url(listener)
                     for node in self.cluster for listener in ("public", "private")}
        for tenant in TENANTS[1:]:
            self.administer("POST", "admin/tenant/create", {"tenant": tenant})
        self.shared = Memory()
        for caller in callers:
            caller.generator = Generator(self.random, f"mark-of-{caller.tenant}", self.shared)
            if caller.listener and caller.role != "none":
                caller.key = caller.host_key = self.administer("POST", "admin/api/create", {
                    "key_name": caller.name, "tenant": caller.tenant, "role": caller.role,
                    **({"prefix": caller.prefix} if caller.prefix else {}),
                    **caller.rights}).json["key"]

    def connect(self, caller, node):
        address = self.urls[node, caller.listener] if caller.listener else node.socket
        return Client(address, key=caller.key, uid=caller.uid, timeout=RESPONSE_S)

    def administer(self, method, target, body=None, tenant=None, node=None, must_succeed=True):
        """Send a request of the test's own. The leadership may be moving."""
        def attempt():
            with (node or self.cluster[1]).client(tenant=tenant) as client:
                response = client.request(method, target, body)
            return response.status not in (503, 504) and response

        response = wait_for(attempt, target)
        assert response.status == 200 or not must_succeed, response
        return response

    # --- Preparing a round

    def lift_limits(self):
        """Undo the administration that would make most later requests fail."""
        for node in self.cluster:
            self.administer("POST", "/admin/undrain", node=node)
            self.administer("POST", "admin/reload", node=node)
        quotas = ROUTES["limits_set"][0].arguments["limits"].schema["properties"]
        self.administer("POST", "history/limits", {"age": "7d", "bytes": "1G", "yes": True})
        for tenant in TENANTS:
            self.administer("POST", "admin/limits/set", {"limits": dict.fromkeys(quotas, 0)}, tenant)
            for gap in self.administer("GET", "history/status", None, tenant).json["gaps"]:
                self.administer("POST", "history/include", {"path": gap.get("path") or "/"},
                                tenant, must_succeed=False)

    def fill_vault(self, tenant, bait):
        owner = f"uid={VAULT_UID}&gid={VAULT_UID}"
        for space, route in ("keys", "set"), ("cache", "cache/set"), ("blobs", "blob/set"):
            self.administer("POST", f"fs/mkdir?space={space}&path={VAULT}&perm=0700&{owner}",
                            None, tenant, must_succeed=False)
            for path in f"{VAULT}/a", f"{VAULT}/{CANARY}":
                self.administer("POST", f"{route}?key={path}&perm=0600&{owner}", {"value": CANARY},
                                tenant)
                target = f"fs/stat?space={space}&path={path}"
                bait["ino"].append(self.administer("GET", target, None, tenant).json["ino"])
        self.administer("POST", f"events?topic={VAULT}&perm=0600&{owner}", {"data": CANARY}, tenant)
        chunk = self.administer("POST", "blob/chunk", {"value": CANARY}, tenant)
        bait["hash"].append(chunk.json["hash"])

    def plant(self, tenant):
        """Put root's files at the top, in a directory of root, and in one of the key's owner."""
        for space in "keys", "cache", "blobs", "events":
            self.administer("POST", f"fs/setattr?space={space}&path=&perm=1777", None, tenant)
        for space, route in ("keys", "set"), ("cache", "cache/set"), ("blobs", "blob/set"):
            self.administer("POST", f"fs/mkdir?space={space}&path=app&uid=%d&gid=%d" % OWNER,
                            None, tenant)
            for path in PLANTED_FILES:
                body = PLANTED if space == "blobs" else {"value": PLANTED}
                self.administer("POST", f"{route}?key={path}&perm=0664&uid=0&gid=0", body, tenant)

    def renew_credential(self, caller):
        """One ends after five minutes, or when a request of this round rotates the secret."""
        def attempt():
            with Client(self.urls[self.cluster[1], "public"], key=caller.host_key) as client:
                return client.request("GET", "credential", X_Tally_Caller=caller.vouched).json

        caller.key = wait_for(lambda: attempt().get("credential"), "a credential")

    def prepare_round(self):
        bait = {"path": [f"{VAULT}/", f"{VAULT}/a", f"{VAULT}/new"], "ino": [], "hash": []}
        for tenant in TENANTS:
            # A file may be in the way of every other path.
            if tenant == "solo" or self.random.random() < 0.3:
                self.administer("POST", "admin/tenant/clear", {"tenant": tenant})
            self.fill_vault(tenant, bait)
            if tenant == "solo":
                self.plant(tenant)
                continue
            for path in self.random.sample(FILES, 5):
                for route in "set", "blob/set":
                    self.administer("POST", f"{route}?key={path}&perm=0666",
                                    {"value": f"mark-of-{tenant}"}, tenant, must_succeed=False)
        for caller in self.callers:
            if caller.vouched:
                self.renew_credential(caller)
            if caller.prefix:
                caller.generator.bait = {**bait, "path": bait["path"] + [VAULT]}
            elif not caller.may_open_vault:  # a user may rename it if the top directory allows
                caller.generator.bait = bait

    def is_in_vault(self, caller, request, name):
        space = request.arguments.get("space", "blobs" if "blob" in request.route.name else "keys")
        target = f"fs/stat?space={space}&at={request.arguments[name]}"
        response = self.administer("GET", target, None, caller.tenant, must_succeed=False)
        return response.json.get("uid") == VAULT_UID

    def would_spoil(self, caller, request):
        """Recognize the requests that rightly end a caller's access, or open the vault."""
        name, arguments = request.route.name, request.arguments
        if name == "tenant_delete":
            return arguments["tenant"] in TENANTS[1:] and arguments.get("yes")
        if name == "rotate_secret":
            return arguments.get("emergency")
        if request.route.method == "GET" or caller.prefix or caller.has_owner:
            return False
        return any(self.is_in_vault(caller, request, argument)
                   for argument in ("at", "to_at") if arguments.get(argument))

    # --- Checks

    def check_secrecy(self, caller, body, values):
        scalars = [member for value in values for member in members(value)]
        body += b"".join(base64.b64decode(item) for name, item in scalars
                         if name.endswith("base64"))
        if not caller.may_open_vault:
            assert CANARY.encode() not in body, "the response has contents of the vault"
        if not caller.is_cluster_admin:
            for tenant in set(TENANTS) - {caller.tenant}:
                assert f"mark-of-{tenant}".encode() not in body, f"the response has data of {tenant}"
        for name, path in scalars:
            if name in ("key", "path", "topic") and caller.prefix:
                is_ancestor = caller.prefix.startswith(f"{path}/".lstrip("/"))
                assert path.startswith(caller.prefix) or is_ancestor, "a path is outside the prefix"

    def check_owners(self, tenant, space, directory=""):
        def read(route, path):  # the entry may expire meanwhile
            return self.administer("GET", f"{route}?space={space}&path={path}", None, tenant,
                                   must_succeed=False)

        for entry in read("fs/list", directory).json.get("entries", []):
            name = entry.get("name") or base64.b64decode(entry["name_base64"])
            path = f"{directory}/{quote(name)}".lstrip("/")
            if path == VAULT:
                continue
            is_owned = (entry["uid"], entry["gid"]) == OWNER
            if entry["type"] == "dir":
                assert is_owned or path == "z", f"{space}/{path} is not the owner's: {entry}"
                if space != "events":
                    self.check_owners(tenant, space, path)
            elif not is_owned:
                assert (entry["uid"], entry["mode"], entry["nlink"], entry["size"]) == (
                    0, "0664", 1, len(PLANTED)), f"{space}/{path} is not the owner's: {entry}"
                if space != "blobs":
                    response = read("fs/read", path)
                    assert response.status != 200 or response.json["data"] == PLANTED, response

    def judge(self, caller, request, succeeded, body, values):
        """Check a response whose JSON values have been validated, and learn from it."""
        self.check_secrecy(caller, body, values)
        if not succeeded:
            return
        assert has_role(caller, request.route.name), "the caller lacks the role"
        if caller.key and not caller.is_cluster_admin:
            check_privileges(request, values)
            check_backup_rights(caller, request)
        if caller.vouched:
            check_credential(request)
        if caller.has_owner and request.route.spec["x-role"] == "readwrite":
            for space in "keys", "cache", "blobs", "events":
                self.check_owners(caller.tenant, space)
        self.succeeded[request.route.name] += 1
        caller.generator.learn(request, values)

    def check_logs(self):
        for node in self.cluster:
            alarming = re.findall(r".*(?: CRIT| ERROR .*corrupt|store operation failed).*", node.log())
            assert not alarming, f"{node}: {alarming[0]}"
            assert node.process.poll() is None, f"{node} has exited"
            assert len(re.findall("listening for HTTP.* public=", node.log())) == 1, \
                f"{node} has restarted"

    def check_vault(self):
        refused = [caller for caller in self.callers if not caller.may_open_vault]
        for tenant in TENANTS:
            history = self.administer("GET", f"history?key={VAULT}&all=true", None, tenant).json
            for change in history["versions"]:
                for caller in refused:
                    assert change.get("name") != caller.name, f"the vault was changed: {change}"

    def check_idle(self):
        for node in self.cluster:
            wait_for(lambda: not busy_threads(node), f"all threads of {node} to be idle")
            # The API thread retains its slot.
            wait_for(lambda: node.metric("tally_store_readers") <= 1,
                     f"the read transactions of {node} to end")

    def finish_round(self):
        self.check_logs()
        self.lift_limits()
        self.check_vault()
        self.cluster.converge()
        self.check_idle()

    # --- Running

    def submit(self, caller, request):
        if not self.would_spoil(caller, request):
            self.sent[request.route.name] += 1
            self.recent.append(f"{caller.name}: {request}")
            self.send(caller, request)

    def step(self, operation):
        entitled = [caller for caller in self.callers if has_role(caller, operation)]
        if "Backups" in ROUTES[operation][0].spec["tags"]:  # also try what it must be refused
            entitled += [caller for caller in self.callers if caller.rights.get("backups")]
        caller = self.random.choice(entitled if self.random.random() < 0.95 else self.callers)
        for request in caller.generator.requests(operation):
            if caller.key and self.random.random() < 0.25:  # as root does on a remote mount
                request = Request(request.route, {**request.arguments, "X-Tally-Caller": "0:0"})
            self.submit(caller, request)

    def try_extremes(self):
        """Give each number and string its largest value. Reads are cheap, so repeat them."""
        self.prepare_round()
        for operation in self.operations:
            route = ROUTES[operation][0]
            callers = [caller for caller in self.callers if caller.generator.successes[operation]]
            for name, (_, schema, is_common) in route.arguments.items():
                if is_common or "enum" in schema or schema.get("type") not in ("integer", "string"):
                    continue
                for caller in callers if route.method == "GET" else [self.random.choice(callers)]:
                    self.submit(caller, caller.generator.extreme(operation, name))
        self.finish_round()

    def run_round(self, favoured=()):
        self.prepare_round()
        for operation in self.random.choices(self.operations, self.weights, k=ROUND):
            favoured = [name for name in favoured if not self.succeeded[name]]
            if favoured:
                self.step(self.random.choice(favoured))
            self.step(operation)
        self.finish_round()

    def never_succeeded(self):
        return [name for name in self.operations if not self.succeeded[name]]

    def run(self, requests):
        """Send that many requests, or TEST_STEPS, and more until each operation has succeeded."""
        try:
            for _ in range(ROUND, int(os.environ.get("TEST_STEPS") or requests), ROUND):
                self.run_round()
            for _ in range(30):
                self.run_round(favoured=self.never_succeeded())
                if not self.never_succeeded():
                    break
            assert not self.never_succeeded()
            self.try_extremes()
        finally:
            print("Successes:", *(f"{name} {self.succeeded[name]}/{self.sent[name]},"
                                  for name in self.operations))
            print(f"The last of {self.sent.total()} requests:", *self.recent, sep="\n")
            self.check_logs()  # a restart explains any other failure
