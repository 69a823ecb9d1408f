# SPDX-License-Identifier: Apache-2.0
"""A client of TallyFS that survives the failure of a node.

    with tallyfs.Client() as db:
        db.bump("builds")
        with db.lock("deploy") as held:
            held.set("app/version", "42")
        for change in db.watch("app/"):
            print(change.op, change.name)

Names are those of tally(1): "app/x" or "/keys/app/x", "/cache/x" and "/blobs/x". Bytes that are
not UTF-8 appear in them as surrogates, as in file names. Values are read as bytes. Times are in
seconds. Reads are linearizable. A write is repeated with one idempotency key until a node reports
its result, so it is applied at most once. API.md has recipes, and specifies the protocol.

Each write takes further arguments of its operation as options, such as ttl=60, perm=0o600, or
id="order-17" for an idempotency key of your own. A forked process may use its parent's Client, but
not its locks and streams.
"""
from __future__ import annotations

import base64
import contextlib
import encodings.idna  # noqa: F401; a fork during its implicit import would block the child
import errno
import functools
import json
import math
import os
import pwd
import random
import re
import select
import socket
import ssl
import struct
import sys
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from dataclasses import dataclass
from decimal import Decimal
from typing import IO, Any, NamedTuple, TypeVar
from urllib.parse import quote

from . import _mounts

__all__ = ["Change", "Client", "Conflict", "Denied", "Error", "Event", "Gap", "Lock", "LockLost",
           "Locked", "NotFound", "OutcomeUnknown", "Refused", "RolledBack", "Stream",
           "Transaction", "Unavailable"]

_T = TypeVar("_T")
_API = "/db/api/v1/"
_SYSTEM_SOCKET = "/run/tally/tally.sock"
_ROUTE_PREFIXES = {"keys": "", "cache": "cache/", "blobs": "blob/"}
_CHUNK_BYTES = 4 << 20
_PROBE_S = 1.0  # the silence after which a node's health is checked, and the time to respond
_CONNECT_S = 3.0  # for connecting to the only node, and for its TLS handshake
_HANDSHAKE_S = 30.0  # with one of several nodes, which is probed meanwhile
_SLACK_S = 4.0  # added to these timeouts once every node has failed
_SLOW_LOOKUP_S = 0.1  # after this, a lookup is waiting for a name server
_UPLOAD_BYTES = 16384  # a request of this size may be slow to send
_STREAM_SILENCE_S = 30  # a node sends a progress line every 10 seconds
_RETAIN_S = 30  # between requests to retain the chunks of an unfinished upload
# The writes that honor Idempotency-Key, and those that may create an entry.
_DEDUPLICATED = re.compile(
    r"(cache/)?(set|setnx|delete|cas|cad|bump)|txn|/v1/atomic|events|load|apply|revert"
    r"|(fs|lock|rollout|alias|admin/api)/\w+|blob/(set|delete|chunk|patch|retain|commit)"
    r"|admin/limits/set|admin/tenant/create")
_CREATING = re.compile(r"(cache/)?(set|setnx|bump)|txn|/v1/atomic|events|lock/acquire"
                       r"|fs/(write|mkdir|mknod)|blob/(set|commit)")
_TRANSIENT = {"TALLY_ENOQUORUM", "TALLY_EAGAIN", "TALLY_EBUSY", "TALLY_ETIMEDOUT", "TALLY_ERATE",
              "TALLY_EUNKNOWN"}
# A generated idempotency key begins with this, as in tally(1). A caller learns such a key only
# from OutcomeUnknown.
_GENERATED_ID_MARK = "7a11f5"


class Error(Exception):
    """A failed request. `code` is a name such as "TALLY_EQUOTA"; see "Errors" in API.md."""

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class OutcomeUnknown(Error):
    """The write may have been applied, or may still be. If `id` is not None, it is safe to
    repeat the same call with the argument id=error.id, on the same Client or Lock, even if that
    lock has ended."""

    id: str | None = None


class Refused(Error):
    """This call has changed nothing. An earlier one with the same id of your own may have."""


class Unavailable(Refused):
    """No node could serve the request in time."""


class Denied(Refused):
    """The client lacks the right, or cannot verify the certificate of any node."""


class NotFound(Refused):
    """The entry does not exist."""


class Conflict(Refused):
    """The entry exists already, or a comparison has failed."""


class Locked(Refused):
    """Another client holds the lock."""


class LockLost(Refused):
    """The lock has expired, was revoked, or was removed with its key."""


class RolledBack(Refused):
    """The cluster's data was restored or replaced. Discard what you have read from it."""


class Gap(Error):
    """A stream cannot continue without missing something. Read the state again."""


_REFUSALS: dict[str, type[Refused]] = {
    "TALLY_EAUTH": Denied, "TALLY_EPERM": Denied, "TALLY_EACCES": Denied,
    "TALLY_EEXIST": Conflict, "TALLY_ECOMPARE": Conflict, "TALLY_ENOKEY": Conflict,
    "TALLY_EPRECOND": Conflict, "TALLY_ENOTFOUND": NotFound, "TALLY_ELOCKED": Locked,
    "TALLY_ESESSION": LockLost}
_FENCED = ("the write was fenced by TALLY_FENCE: its `tally lock` job has ended or lost the lock, "
           "or belongs to another cluster or tenant; to write without that lock, as a daemon "
           "that outlives its job must, start the program with `env -u TALLY_FENCE`")


class Change(NamedTuple):
    """A change to an entry. A "rename" has `old_name`, and covers everything below it."""

    revision: int
    op: str
    name: str
    old_name: str | None


class Event(NamedTuple):
    """An event of a topic. `data` is decoded JSON, or bytes if it is not text."""

    sequence: int
    data: Any


class Transaction(NamedTuple):
    """Whether the conditions held, and for each step that ran, its value or None."""

    succeeded: bool
    revision: int
    values: list[bytes | None]


# --- Names and arguments

def _bytes(value: str | bytes) -> bytes:
    if isinstance(value, str):
        return value.encode("utf-8", "surrogateescape")
    if not isinstance(value, bytes):
        raise TypeError(f"expected str or bytes, not {type(value).__name__}")
    return value


def _split(name: str, *spaces: str) -> tuple[str, str]:
    """Return the namespace and the path. spaces are those that are permitted."""
    spaces = spaces or tuple(_ROUTE_PREFIXES)
    first, _, rest = name.removeprefix("/").partition("/")
    if name.startswith("/"):
        if first not in spaces:
            raise ValueError(f"{name!r} must be in /{' or /'.join(spaces)}")
        return first, rest
    if first in _ROUTE_PREFIXES:
        raise ValueError(f"{name!r} is ambiguous; write /{name} or /{spaces[0]}/{name}")
    if "keys" not in spaces:
        raise ValueError(f"{name!r} names a key; write /{spaces[0]}/{name}")
    return "keys", name


def _split_prefix(prefix: str) -> tuple[str, str]:
    space, path = _split(prefix)
    if {"", ".", ".."}.intersection(path.split("/")[:-1]):
        raise ValueError(f"no name can start with {prefix!r}")
    return space, path


def _join(space: str, path: bytes) -> str:
    text = path.decode("utf-8", "surrogateescape")
    if space == "keys" and text.partition("/")[0] not in _ROUTE_PREFIXES:
        return text
    return f"/{space}/{text}"


def _member(document: Mapping[str, Any], name: str) -> bytes | None:
    if name + "_base64" in document:
        return base64.b64decode(document[name + "_base64"])
    return _bytes(str(document[name])) if name in document else None


def _integer(text: str) -> int | Decimal:
    """int() refuses thousands of digits, and a publisher must not stop its subscribers."""
    try:
        return int(text)
    except ValueError:
        return Decimal(text)


def _whole(value: Any) -> Any:
    """Return a whole float, as from timedelta.total_seconds(), as an int."""
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _document(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return arguments in the form for a JSON body."""
    document = {}
    for name, value in arguments.items():
        if isinstance(value, str) and not value.isprintable():
            value = _bytes(value)
        if isinstance(value, bytes):
            document[name + "_base64"] = base64.b64encode(value).decode()
        elif value is not None:
            document[name] = _whole(value)
    return document


def _query(arguments: Mapping[str, Any]) -> str:
    words = []
    for name, value in arguments.items():
        if value is not None:
            text = value if isinstance(value, (str, bytes)) else json.dumps(_whole(value))
            words.append(f"{quote(name)}={quote(_bytes(text))}")
    return "?" + "&".join(words) if words else ""


def _header(name: str, value: str | None) -> str:
    if value and not value.isprintable():
        raise ValueError(f"{name} must not contain control characters")
    return f"{name}: {value}\r\n" if value else ""


def _is_user_name(name: str) -> bool:
    return name.isprintable() and bool(re.fullmatch(b"[^:/]{1,63}", name.encode()))


@functools.lru_cache(maxsize=None)
def _user_header(uid: int) -> str:
    """Name a user for the history, since the nodes may not have its account."""
    with contextlib.suppress(KeyError):
        name = pwd.getpwuid(uid).pw_name
        if _is_user_name(name):
            return f"X-Tally-User: {uid}:{name}\r\n"
    return f"X-Tally-User: {uid}\r\n"


def _sudo_header() -> str:
    """Name the person under sudo. Root is none, and uses it to run the jobs of others."""
    name = os.environ.get("SUDO_USER", "root")
    if name == "root" or os.environ.get("SUDO_UID") == str(os.geteuid()):
        return ""
    return _header("X-Tally-Sudo-User", name) if _is_user_name(name) else ""


def _command_name() -> str:
    """Return the name of the script, or of the interpreter if that was given an option."""
    script = sys.argv[0] if sys.argv else ""
    return os.path.basename(script if script[:1] not in ("", "-") else sys.executable or "python")


def _keep_alive(connection: socket.socket) -> None:
    """Keep a firewall from forgetting an idle connection, or else end it before it is reused."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in ("TCP_KEEPIDLE", 10), ("TCP_KEEPINTVL", 3), ("TCP_KEEPCNT", 3):
        if hasattr(socket, name):
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _umask() -> int:
    try:
        with open("/proc/self/status", "rb", buffering=0) as file:
            return int(file.read(256).partition(b"\nUmask:")[2][:5], 8)
    except (OSError, ValueError):
        mask = os.umask(0o077)  # other threads can only get a stricter mode from this
        os.umask(mask)
        return mask


def _read_key(path: str) -> str:
    if re.fullmatch(r"tally_[\w-]{20,}", path):
        raise ValueError("store the API key in a file, and name that file")
    with open(path, "rb") as file:
        match = re.match(rb"tally_[!-~]+", file.read(4096))
    if not match:
        raise ValueError(f"{path} does not contain an API key")
    return match[0].decode()


# --- The state of the process, and fork

# OpenSSL and the resolver have locks that a child must not inherit, so a fork waits until no other
# thread calls them. A lock of ours would be held in signal handlers, which may wait for threads.
_calling_threads: set[int] = set()
_forking_threads: set[int] = set()
_clusters: weakref.WeakSet[_Cluster] = weakref.WeakSet()
_connections: weakref.WeakSet[_Connection] = weakref.WeakSet()
_lookups: dict[tuple[str, int], _Lookup] = {}
_random = random.SystemRandom()  # the same seed on every host would defeat the jitter


def _between_forks(function: Callable[..., _T], *arguments: Any, **options: Any) -> _T:
    thread = threading.get_ident()
    while True:
        try:
            _calling_threads.add(thread)
            if not _forking_threads or thread in _forking_threads:
                return function(*arguments, **options)
        finally:
            _calling_threads.discard(thread)
        time.sleep(0.001)


def _before_fork() -> None:
    _forking_threads.add(threading.get_ident())
    deadline = time.monotonic() + 5  # a thread that takes longer is in a signal handler
    while _calling_threads - _forking_threads and time.monotonic() < deadline:
        time.sleep(0.001)
    for lookup in list(_lookups.values()):  # a new one may hold a lock of the C library
        lookup.wait_briefly()


def _after_fork_in_parent() -> None:
    _forking_threads.discard(threading.get_ident())


def _after_fork_in_child() -> None:
    _calling_threads.clear()
    _forking_threads.clear()
    for cluster in _clusters:
        cluster.mutex = threading.RLock()
    for connection in _connections:
        connection.close()
    for lookup in _lookups.values():
        lookup.done = None


os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent,
                    after_in_child=_after_fork_in_child)


class _Lookup:
    """The addresses of a host. The previous ones are used if a lookup is slow or fails."""

    def __init__(self, host: str, port: int) -> None:
        self.host, self.port = host, port
        self.found: list[Any] = []  # as from getaddrinfo
        self.avoided: Any = None  # the last socket address that failed
        self.error = "timed out"
        self.began = -math.inf
        self.done: threading.Event | None = None  # of the last lookup
        self._resolve(socket.AI_NUMERICHOST)
        self.is_numeric = bool(self.found)

    def _resolve(self, flags: int) -> str:
        try:
            self.found = socket.getaddrinfo(self.host, self.port, 0, socket.SOCK_STREAM, 0, flags)
        except OSError as cause:
            return str(cause)
        return ""

    def _run(self, done: threading.Event) -> None:
        self.error = self._resolve(0)
        done.set()

    def start(self) -> None:
        """Begin a lookup, unless one is pending or has begun within the last second."""
        if self.is_numeric:
            return
        if self.done and (not self.done.is_set() or time.monotonic() < self.began + 1):
            return
        done = threading.Event()
        thread = threading.Thread(target=self._run, args=[done], name="tallyfs lookup", daemon=True)
        try:
            thread.start()
        except RuntimeError:  # as while the interpreter exits
            self._run(done)
        self.began, self.done = time.monotonic(), done

    def wait_briefly(self) -> None:
        if self.done:
            self.done.wait(self.began + _SLOW_LOOKUP_S - time.monotonic())

    def addresses(self, timeout: float) -> list[Any]:
        _between_forks(self.start)
        self.wait_briefly()
        if self.done and not self.found:
            self.done.wait(timeout)
        if not self.found:
            raise ConnectionError(f"cannot resolve {self.host}: {self.error}")
        found = self.found
        first = next((n for n, entry in enumerate(found, 1) if entry[4] == self.avoided), 0)
        return found[first:] + found[:first]


def _lookup(address: tuple[str, int]) -> _Lookup:
    if address not in _lookups:
        _lookups[address] = _between_forks(_Lookup, *address)
    return _lookups[address]


# --- Credentials from the host's mount; see src/client/client_credential.c for the reasons

_CREDENTIAL = re.compile(r"tally_user_[0-9a-f]{16}_[\w-]{36,}")  # with its key's ID
_RENEW_AGE_S, _USABLE_AGE_S = 60, 240


def _mounts_of_root() -> list[_mounts.Mount]:
    return [mount for mount in _mounts.table() if mount.is_roots]


def _boot_time() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class _Credentials:
    """Stands in for a key file that this user may not read."""

    def __init__(self, nodes: str, key_file: str) -> None:
        self.addresses, self.key_file = _addresses(nodes), key_file
        self.newest = "", -math.inf  # its text, and when it was requested
        self.error: Refused | None = None  # of the last attempt
        self.fetch: tuple[int, threading.Event] | None = None  # its process, and its end
        if not _mounts_of_root():
            raise self._no_mount()

    def _no_mount(self) -> Refused:
        kind = Denied if self.newest[1] == -math.inf else Unavailable
        return kind(f"this user may not read the API key in {self.key_file}, and has no access to "
                    "a mount of root that uses it; start that mount, use sudo, or name a key of "
                    "your own in TALLY_KEY (see tally-client.conf(5))", "TALLY_EACCES")

    def _shares_address(self, source: str) -> bool:
        with contextlib.suppress(ValueError):
            return bool(self.addresses & _addresses(source))
        return False

    def _open_root(self, mount: _mounts.Mount, cleanup: contextlib.ExitStack) -> int | None:
        """Return a descriptor of the mount, if it uses our key file and one of our addresses."""
        try:
            root = os.open(mount.path, os.O_PATH | os.O_DIRECTORY)
            cleanup.callback(os.close, root)
            device = os.fstat(root).st_dev
            if f"{os.major(device)}:{os.minor(device)}" != mount.device:
                return None
            settings = os.getxattr(f"/proc/self/fd/{root}", "system.tally.settings")
        except OSError:
            return None
        key_file, _, source = os.fsdecode(settings).rpartition("\n")
        return root if key_file == self.key_file and self._shares_address(source) else None

    @staticmethod
    def _read(root: int) -> str:
        try:
            file = os.open("ctl/credential", os.O_RDWR, dir_fd=root)
        except OSError as cause:
            if cause.errno not in (errno.EROFS, errno.EACCES):
                raise
            file = os.open("ctl/credential", os.O_RDONLY, dir_fd=root)
        try:
            match = _CREDENTIAL.match(os.read(file, 4096).decode("latin-1"))
        finally:
            os.close(file)
        if not match:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return match[0]

    def _fetch(self) -> Refused | None:
        began = _boot_time()
        for mount in sorted(_mounts_of_root(), key=lambda m: not self._shares_address(m.source)):
            try:
                with contextlib.ExitStack() as cleanup:
                    root = self._open_root(mount, cleanup)
                    if root is not None:
                        self.newest = self._read(root), began
                        return None
            except OSError as cause:
                message = (f"the mount {mount.path} cannot vouch for this user: {cause.strerror}; "
                           "for the cause, read its ctl/last_error or run `tally health`")
                if cause.errno in (errno.EACCES, errno.EPERM, errno.ENXIO):
                    return Denied(message, "TALLY_EACCES")
                return Unavailable(message, "TALLY_ECONN")
        return self._no_mount()

    def _run(self, done: threading.Event) -> None:
        try:
            self.error = self._fetch()
        finally:
            done.set()

    def _start(self) -> threading.Event:
        """Return the end of the pending attempt, or of a new one."""
        fetch = self.fetch
        if fetch and fetch[0] == os.getpid() and not fetch[1].is_set():
            return fetch[1]
        done = threading.Event()
        thread = threading.Thread(target=self._run, args=[done], name="tallyfs credential",
                                  daemon=True)
        try:
            thread.start()
        except RuntimeError:  # as while the interpreter exits
            self._run(done)
        self.fetch = os.getpid(), done
        return done

    def get(self, deadline: float) -> str:
        """Return a credential that has not expired, or raise Refused."""
        error: Refused = Unavailable(
            "the host's mount, which must vouch for this user, is not responding", "TALLY_ECONN")
        while True:
            text, obtained = self.newest
            age = _boot_time() - obtained if text else math.inf
            if age < _USABLE_AGE_S:
                if age >= _RENEW_AGE_S:
                    self._start()
                return text
            if not self._start().wait(_limit(math.inf, deadline)):
                raise error
            if self.error:
                error = self.error
                if not isinstance(error, Unavailable) or time.monotonic() >= deadline:
                    raise error
                time.sleep(0.25)

    def discard(self, text: str) -> None:
        newest, obtained = self.newest
        if newest == text:
            self.newest = "", obtained


# --- Connections

@dataclass(eq=False)
class _Node:
    """An address, and what the node there has last reported about itself."""

    address: str | tuple[str, int]
    scheme: str = ""
    cluster: str = ""
    instance: str = ""
    revision: int = 0

    def host_header(self) -> str:
        """As in curl, this omits the scheme's own port, and the zone of an address."""
        if isinstance(self.address, str):
            return "Host: tally\r\n"
        host, port = self.address
        if ":" in host:
            host = f"[{host.partition('%')[0]}]"
        elif not host.isascii():
            host = host.encode("idna").decode()
        if port != (443 if self.scheme == "https" else 80):
            host += f":{port}"
        return _header("Host", host)


def _default_socket() -> str:
    directory = os.environ.get("XDG_RUNTIME_DIR")
    if not directory or os.geteuid() == 0:
        return _SYSTEM_SOCKET
    own = f"{directory}/tally/tally.sock"
    return own if os.path.exists(own) or not os.path.exists(_SYSTEM_SOCKET) else _SYSTEM_SOCKET


def _parse_url(url: str) -> _Node:
    """Unlike urlsplit, this drops no character, and its errors quote none."""
    match = re.fullmatch(r"(https?)://(?:\[(.+)\]|([^:/\[]+))(?::([0-9]{1,5}))?/?", url)
    if match and not re.search(r"[\0- \x7f]", url):
        port = int(match[4] or 8080)
        host, mark, zone = (match[2] or match[3]).partition("%")
        if 0 < port <= 65535:
            return _Node((host.lower() + mark + zone, port), match[1])
    raise ValueError("expected http://HOST:PORT or https://HOST:PORT")


def _has_secret(text: str) -> bool:
    """Whether it has an API key or a password, which a lookup or an error would disclose."""
    return bool(re.search(r"tally_(?=[\w-]*[A-Z])[\w-]{32}", text)
                or re.search(r'://(?!@)[^/:\0- "]*(:[^\0- "]*)?@', text))


def _parse_nodes(text: str) -> list[_Node]:
    nodes: list[_Node] = []
    for word in text.split(","):
        if word in ("", "unix:"):
            raise ValueError("the list of nodes has an empty entry")
        if nodes and nodes[-1].scheme and "/" not in word:
            word = f"{nodes[-1].scheme}://{word}"
        # Unlike the path of a socket, a URL has a colon before any slash.
        if _has_secret(text) or (re.match("[^/]*:", word) and re.search("[@?]", word)):
            raise ValueError("an address cannot contain a user, a password, a query or an API key; "
                             "store the key in a file, and name that file")
        if word.startswith(("http:", "https:")):
            nodes.append(_parse_url(word))
        elif re.match("(?!unix:)[^/]*:", word):  # a guess could send the API key in clear text
            raise ValueError("expected http://HOST:PORT or https://HOST:PORT, "
                             "or the path of a socket")
        else:
            nodes.append(_Node(word.removeprefix("unix:")))
    return nodes


def _shuffle(nodes: list[_Node]) -> list[_Node]:
    """Put the URLs in a random order. Sockets retain their places."""
    urls = [node for node in nodes if node.scheme]
    _random.shuffle(urls)
    return [urls.pop() if node.scheme else node for node in nodes]


def _open_socket(family: int, address: Any, timeout: float) -> socket.socket:
    with contextlib.ExitStack() as cleanup:
        opened = cleanup.enter_context(socket.socket(family))
        opened.settimeout(timeout)
        opened.connect(address)
        opened.setblocking(False)
        if family != socket.AF_UNIX:
            opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            _keep_alive(opened)
        cleanup.pop_all()
    return opened


def _open_node(node: _Node, timeout: float) -> tuple[socket.socket, Any]:
    """Return a connected socket and its address."""
    if isinstance(node.address, str):
        return _open_socket(socket.AF_UNIX, node.address, timeout), node.address
    lookup = _lookup(node.address)
    for family, _, _, _, address in lookup.addresses(timeout):
        try:
            return _open_socket(family, address, timeout), address
        except OSError as cause:
            failure, lookup.avoided = cause, address
    raise failure


def _tls_advice(error: ssl.SSLCertVerificationError) -> str:
    if error.verify_code in (9, 10):  # X509_V_ERR_CERT_NOT_YET_VALID, CERT_HAS_EXPIRED
        return "renew the certificate, or correct this host's clock"
    if error.verify_code in (62, 64):  # X509_V_ERR_HOSTNAME_MISMATCH, IP_ADDRESS_MISMATCH
        return "use a name that the certificate has"
    return "check TALLY_CA"


def _connection_advice(node: _Node, error: OSError) -> str:
    if isinstance(error, FileNotFoundError) and "/tally/tally.sock" in node.address:
        return " (to set up a host that runs no node, use tallyfs-setup)"
    if getattr(error, "reason", None) == "WRONG_VERSION_NUMBER":
        return "; this port does not speak TLS, so check the URL and the node's tls.cert"
    return ""


def _is_reachable(node: _Node, timeout: float) -> bool:
    """Whether its host accepts or refuses a connection in time."""
    try:
        _open_node(node, timeout)[0].close()
    except OSError as cause:
        return not isinstance(cause, socket.timeout)
    return True


def _limit(timeout: float, deadline: float) -> float:
    """Shorten the timeout of a step to the deadline, but leave it a chance."""
    return max(_PROBE_S, min(timeout, deadline - time.monotonic()))


class _Foreign(ConnectionError):
    """A response that does not come from tallyd."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class _Connection:
    """HTTP/1.1 to one node. Every failure is an OSError.

    Unlike http.client, it can continue to wait after a timeout. With `probes`, it uses that to
    distinguish a slow request from a node that hangs. The progress of a body moves `deadline`
    to `silence` seconds ahead."""

    def __init__(self, node: _Node, tls: ssl.SSLContext | None, timeout: float,
                 probes: bool, beside: _Connection | None = None) -> None:
        self.node, self.tls, self.probes = node, tls, probes
        self.others: list[_Node] = []  # the alternatives to its node
        self.slack = 0.0  # added to the timeout of a probe
        self.pid = os.getpid()
        self.buffer = bytearray()
        self.status = 0
        self.headers: dict[str, str] = {}
        self.is_upload = False
        self.socket: socket.socket
        self.address: Any
        if beside:
            self.socket = _open_socket(beside.socket.family, beside.address, timeout)
        else:
            self.socket, self.address = _open_node(node, timeout)
        self.deadline, self.silence = time.monotonic() + timeout, 0.0
        _connections.add(self)

    def start_tls(self, timeout: float) -> None:
        assert self.tls
        self.socket = secure = _between_forks(
            self.tls.wrap_socket, self.socket, server_hostname=self.node.address[0],
            do_handshake_on_connect=False)
        self.deadline = time.monotonic() + timeout
        self._perform(secure.do_handshake, False, select.POLLIN)

    def close(self) -> None:
        self.socket.close()

    def abandon(self) -> None:
        """Close it after a failure, and prefer any other address of its name."""
        self.close()
        if not isinstance(self.node.address, str):
            _lookup(self.node.address).avoided = self.address

    def _poll(self, events: int, timeout: float) -> bool:
        poll = select.poll()
        poll.register(self.socket, events)
        return bool(poll.poll(1000 * timeout))

    def is_reusable(self) -> bool:
        """An idle connection is readable only if the node has closed it."""
        return self.pid == os.getpid() and not self._poll(select.POLLIN, 0)

    def _segments(self) -> bytes:
        """Return a value that changes while TCP transfers a body, which the kernel's buffers
        hide: tcpi_data_segs_in and tcpi_delivered of Linux's struct tcp_info."""
        if not self.node.scheme or not hasattr(socket, "TCP_INFO"):
            return b""
        info = self.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 196)
        received = info[152:156] if self.status else b""
        return received + (info[192:196] if self.is_upload else b"")

    def _record_progress(self) -> None:
        self.deadline = max(self.deadline, time.monotonic() + self.silence)

    def responds_to_probe(self, uses_tls: bool = False, via_proxy: bool = True) -> bool:
        """tallyd responds to plain HTTP even on a TLS port, which spares it the handshake.
        With via_proxy, use TLS to reach it through a proxy that terminates TLS."""
        timeout = _limit(_PROBE_S + self.slack, self.deadline)
        try:
            probe = _Connection(self.node, self.tls, timeout, probes=False, beside=self)
        except socket.timeout:  # unless another node is reachable, our own link is slow
            return not any(_is_reachable(node, timeout) for node in self.others)
        except OSError:
            return False
        try:
            if uses_tls:
                probe.start_tls(timeout)
            probe.exchange(f"GET /healthz HTTP/1.1\r\n{self.node.host_header()}\r\n".encode())
        except socket.timeout:
            return False
        except OSError as cause:
            if self.node.scheme == "https" and not uses_tls:
                return not via_proxy or self.responds_to_probe(uses_tls=True)
            # A proxy that does not forward this path may forward the request.
            return isinstance(cause, _Foreign) and cause.status < 500
        finally:
            probe.close()
        return True

    def _wait(self, events: int) -> None:
        if self._poll(events, _PROBE_S / 4):
            return
        segments, pause, probe_at = self._segments(), _PROBE_S, 0.0
        is_dead = False
        while not self._poll(events, 0 if is_dead else _PROBE_S * 3 / 4):
            previous, segments = segments, self._segments()
            if segments != previous:
                is_dead = False
                self._record_progress()
            elif is_dead or time.monotonic() >= self.deadline:
                raise socket.timeout("timed out")
            elif self.probes and time.monotonic() >= probe_at:
                is_dead = not self.responds_to_probe()
                pause = min(2 * pause, 5)
                probe_at = time.monotonic() + pause

    def _perform(self, operation: Callable[[Any], _T], argument: object, events: int) -> _T:
        """Repeat a call on the socket until it need not block."""
        while True:
            try:
                if self.node.scheme != "https":
                    return operation(argument)
                return _between_forks(operation, argument)
            except ssl.SSLWantReadError:
                awaited = select.POLLIN
            except ssl.SSLWantWriteError:
                awaited = select.POLLOUT
            except BlockingIOError:
                awaited = events
            self._wait(awaited)

    def _receive(self) -> None:
        data = self._perform(self.socket.recv, 65536, select.POLLIN)
        if not data:
            raise ConnectionError("the node closed the connection")
        self.buffer += data
        if self.status // 100 == 2:
            self._record_progress()

    def _take(self, size: int) -> bytes:
        while len(self.buffer) < size:
            self._receive()
        data = bytes(self.buffer[:size])
        del self.buffer[:size]
        return data

    def _take_until(self, end: bytes) -> str:
        while end not in self.buffer:
            if len(self.buffer) > 65536:
                raise ConnectionError("the response is not valid HTTP")
            self._receive()
        return self._take(self.buffer.index(end) + len(end)).decode("latin-1").rstrip()

    @staticmethod
    def _number(text: str, base: int = 10) -> int:
        try:
            return int(text, base)
        except ValueError:
            raise ConnectionError("the response is not valid HTTP") from None

    def reset_on_close(self, resets: bool) -> None:
        """Keep the kernel from delivering an abandoned request, even if the process is killed."""
        if self.node.scheme:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))

    def exchange(self, request: bytes) -> None:
        """Send a request, and receive the status and headers of its response."""
        rest = memoryview(request)
        self.status, self.is_upload = 0, len(request) >= _UPLOAD_BYTES
        self.reset_on_close(True)
        # A node may refuse a large body, and close the connection without reading it.
        with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
            while rest:
                rest = rest[self._perform(self.socket.send, rest[:65536], select.POLLOUT):]
                if self.is_upload:
                    self._record_progress()
        if self._take(5) != b"HTTP/":
            raise _Foreign("the response is not from tallyd, and is not HTTP; check the address")
        first, *lines = self._take_until(b"\r\n\r\n").split("\r\n")
        status = self._number(first[4:7])
        self.headers = {}
        for line in lines:
            name, _, value = line.partition(":")
            self.headers[name.lower()] = value.strip()
        if "x-tally-cluster" not in self.headers and "x-tally-revision" not in self.headers:
            server = re.sub(r"[^ -~]", "?", self.headers.get("server", "another server")[:48])
            raise _Foreign(f"HTTP status {status} from {server}, not from tallyd; "
                           "check the address, the node and any proxy", status)
        self.status = status

    def parts(self) -> Iterator[bytes]:
        """Yield the body of the response."""
        if self.headers.get("transfer-encoding") != "chunked":
            yield self._take(self._number(self.headers.get("content-length", "")))
            return
        while True:
            size = self._number(self._take_until(b"\r\n"), 16)
            yield self._take(size + 2)[:size]
            if not size:
                return

    def lines(self) -> Iterator[Any]:
        """Yield the complete JSON lines of an endless body."""
        rest = b""
        # If all streams left a node that stalls briefly, their handshakes would stall the next.
        self.silence, self.slack = _STREAM_SILENCE_S, _SLACK_S
        for part in self.parts():
            *lines, rest = (rest + part).split(b"\n")
            for line in filter(None, lines):
                yield json.loads(line, parse_int=_integer)
            self.deadline = time.monotonic() + _STREAM_SILENCE_S


@dataclass
class _Request:
    head: str  # the request line, and the headers that are the same in every attempt
    body: bytes = b""
    is_write: bool = False  # it matters whether, and how often, it was applied
    id: str | None = None  # the idempotency key
    is_stream: bool = False
    outlasts_distrust: bool = False  # a refused certificate is an outage
    may_be_applied: bool = False
    has_connected: bool = False  # in its last attempt
    timeout: float = 0
    deadline: float = 0
    restarts: int = 0  # attempts whose progress has moved the deadline

    def is_too_large(self, cause: BaseException) -> bool:
        """Whether a proxy has refused it for its size."""
        is_upload = len(self.body) >= _UPLOAD_BYTES
        return is_upload and isinstance(cause, _Foreign) and cause.status == 413


class _Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes
    stream: _Connection | None = None

    def error(self) -> Refused:
        try:
            failure = json.loads(self.body)
            message, code = failure["error"], failure["code"]
        except (ValueError, KeyError, TypeError):
            message = f"HTTP status {self.status}"
            code = "TALLY_EUNKNOWN" if self.status >= 500 else "TALLY_EINVAL"
        if code in _TRANSIENT:
            return Unavailable(message, code)
        return _REFUSALS.get(code, Refused)(message, code)


class _Cluster:
    """The retry loop and the connection pool; see "Failover" in API.md.

    One node is used until it fails. The first response pins the cluster, so that nodes of other
    clusters refuse our requests, unless they become the majority of the list. Half of it suffices
    for a cluster that was recovered or restored from the pinned one."""

    def __init__(self, nodes: str, key_file: str | None, ca_file: str | None, tenant: str | None,
                 timeout: float) -> None:
        self.nodes = _shuffle(_parse_nodes(nodes))
        self.timeout = timeout
        self.key_file = os.path.abspath(key_file) if key_file else ""
        self.key, self.credentials = "", None
        with contextlib.suppress(PermissionError):
            self.key = _read_key(key_file) if key_file else ""
        if key_file and not self.key:
            self.credentials = _Credentials(nodes, self.key_file)
        self.tenant_header = _header("X-Tally-Tenant", None if tenant == "default" else tenant)
        uses_tls = any(node.scheme == "https" for node in self.nodes)
        self.ca_file = os.path.abspath(ca_file) if ca_file else None
        self.ca_version: tuple[int, ...] = ()
        self.tls: ssl.SSLContext | None = None
        if uses_tls:
            self._load_ca()
        self.mutex = threading.RLock()  # for the rest and the nodes; signal handlers reenter it
        _clusters.add(self)
        self.has_looked_up = False
        self.failed: set[_Node] = set()  # since the last response
        self.outage = math.inf  # the time at which all had failed
        self.slack = 0.0
        self.current = self.nodes[0]
        self.idle: list[_Connection] = []
        self.id = ""
        # Requests never name the default tenant, so the key must belong to it.
        self.key_tenant = "default" if tenant == "default" else ""
        self.rollbacks = 0
        self.is_closed = False

    def close(self) -> None:
        with self.mutex:
            self.is_closed = True
            while self.idle:
                self.idle.pop().close()

    def _load_ca(self) -> None:
        """Loading takes milliseconds, so it is repeated only if the file has changed."""
        version = self.ca_version
        if self.ca_file and os.path.isfile(self.ca_file):  # a pipe can be read only once
            status = os.stat(self.ca_file)
            version = status.st_ino, status.st_size, status.st_ctime_ns
        if not self.tls or version != self.ca_version:
            try:
                self.tls = _between_forks(ssl.create_default_context, cafile=self.ca_file)
            except OSError as error:  # the ssl module does not name the file
                error.strerror = f"{self.ca_file or 'the system trust store'}: {error.strerror}"
                raise
            self.ca_version = version

    def fail_over(self, node: _Node) -> None:
        with self.mutex:
            if self.current is node:
                self.current = self.nodes[(self.nodes.index(node) + 1) % len(self.nodes)]

    def _take_idle(self, node: _Node) -> _Connection | None:
        """One connection to each other node is retained, since an election causes failovers."""
        with self.mutex:
            others: dict[_Node, _Connection] = {}
            found = None
            while self.idle and not found:
                connection = self.idle.pop()
                if connection.node is node and connection.is_reusable():
                    found = connection
                elif connection.node is node or connection.node in others:
                    connection.close()
                else:
                    others[connection.node] = connection
            self.idle[:0] = others.values()
            return found

    def _connect(self, node: _Node, deadline: float) -> _Connection:
        if not self.has_looked_up:  # so that a later failover needs no name server
            self.has_looked_up = True
            for other in self.nodes:
                if not isinstance(other.address, str):
                    _between_forks(_lookup(other.address).start)
        if node.scheme == "https":
            with contextlib.suppress(OSError):  # the previous certificates remain
                self._load_ca()
        probes = len(self.nodes) > 1
        timeout = (_PROBE_S if probes else _CONNECT_S) + self.slack
        connection = _Connection(node, self.tls, _limit(timeout, deadline), probes)
        connection.others = [other for other in self.nodes if other is not node]
        connection.slack = self.slack
        try:
            if node.scheme == "https":
                # Spare paused nodes a handshake from every client when they resume.
                if probes and self.failed and not connection.responds_to_probe(via_proxy=False):
                    raise socket.timeout("timed out")
                connection.start_tls(_limit(_HANDSHAKE_S if probes else timeout, deadline))
        except BaseException:
            connection.abandon()
            raise
        return connection

    def _record_failure(self, node: _Node) -> None:
        """Short timeouts help only while some other node is faster."""
        with self.mutex:
            self.failed.add(node)
            if len(self.failed) == len(self.nodes):
                self.slack, self.outage = _SLACK_S, min(self.outage, time.monotonic())

    def _record_response(self, duration: float) -> None:
        with self.mutex:
            self.failed.clear()
            self.slack, self.outage = min(self.slack, 2 * duration), math.inf

    def backoff(self, usual: float, began: float) -> float:
        """Return a pause that stays short during an election, and grows with an outage."""
        elapsed = time.monotonic() - min(began, self.outage)
        return max(usual, min(elapsed / 16, 2)) * _random.uniform(0.5, 1)

    def _encode(self, request: _Request, node: _Node, key: str, has_tried_all: bool) -> bytes:
        head = request.head + self.tenant_header + _header("X-Tally-Cluster", self.id)
        if key:
            head += _header("Authorization", "Bearer " + key)
            head += _header("X-Tally-Key-Tenant", self.key_tenant)
        if request.is_write:
            head += _sudo_header()
        if key and not _CREDENTIAL.match(key):  # that names its user
            if request.is_write:
                head += _user_header(os.geteuid())
            if node.scheme:
                head += f"X-Tally-Owner: {os.geteuid()}:{os.getegid()}\r\n"
        with self.mutex:
            if node.instance:
                head += f"X-Tally-Seen: {node.instance} {node.revision}\r\n"
        if len(self.nodes) > 1:
            head += _header("X-Tally-Failover", "serve" if has_tried_all else "refuse")
        head += f"{node.host_header()}Content-Length: {len(request.body)}\r\n\r\n"
        return head.encode() + request.body

    def _observe(self, connection: _Connection, rollbacks: int, instance: str) -> None:
        """Record the identity in a response. The other arguments date from its request."""
        node, headers = connection.node, connection.headers
        with self.mutex:
            if rollbacks != self.rollbacks or "x-tally-cluster" not in headers:
                return
            self.key_tenant = self.key_tenant or headers.get("x-tally-key-tenant", "")
            node.cluster = headers["x-tally-cluster"]
            if not self.id and connection.status != 503:
                self.id = node.cluster
            if "x-tally-rollback" in headers or self._is_replaced_by(node.cluster, headers):
                self.id = node.cluster
                self.rollbacks += 1
                for other in self.nodes:
                    other.instance, other.revision = "", 0
            elif node.cluster == self.id and "x-tally-instance" in headers:
                # A late response of an earlier process must not replace the name of its successor.
                if node.instance in (instance, headers["x-tally-instance"]):
                    node.instance = headers["x-tally-instance"]
                    node.revision = max(node.revision, int(headers.get("x-tally-revision", 0)))

    def observe_stream(self, connection: _Connection, revision: int) -> None:
        with self.mutex:
            if connection.node.instance == connection.headers.get("x-tally-instance"):
                connection.node.revision = max(connection.node.revision, revision)

    def _is_replaced_by(self, cluster: str, headers: Mapping[str, str]) -> bool:
        if self.id in ("", cluster):
            return False
        count = sum(node.cluster == cluster for node in self.nodes)
        return 2 * count + ("x-tally-descendant" in headers) > len(self.nodes)

    def _attempt(self, request: _Request, node: _Node, data: bytes) -> _Response:
        rollbacks, instance = self.rollbacks, node.instance
        began = time.monotonic()
        request.has_connected = False
        connection = self._take_idle(node) or self._connect(node, request.deadline)
        request.has_connected = True
        connection.deadline, connection.silence = request.deadline, request.timeout
        connection.slack = self.slack
        try:
            connection.exchange(data)
            status, headers = connection.status, connection.headers
            self._record_response(time.monotonic() - began)
            connection.slack = self.slack
            self._observe(connection, rollbacks, instance)
            if request.is_stream and status == 200:
                return _Response(status, headers, b"", connection)
            body = b"".join(connection.parts())
            connection.reset_on_close(False)
        except BaseException as cause:
            if not request.is_too_large(cause):
                request.may_be_applied = request.is_write
            connection.abandon()
            raise
        finally:
            # A long transfer may fail over, but one that always fails late must end.
            if connection.deadline > request.deadline and request.restarts < len(self.nodes):
                request.deadline = connection.deadline
                request.restarts += 1
        if status >= 500 and status not in (503, 507):
            request.may_be_applied = request.is_write
        with self.mutex:
            if self.is_closed or headers.get("connection") == "close":
                connection.close()
            else:
                self.idle.append(connection)
        return _Response(status, headers, body)

    def identify(self, source: str) -> str:
        """Return the ID of the cluster at a mount's source, or "". No API key is sent, since
        another user may have chosen the source."""
        with contextlib.suppress(Error, ValueError), contextlib.closing(
                _Cluster(source, None, self.ca_file, None, _mounts.IDENTIFY_S)) as other:
            other.send(_Request("GET /livez HTTP/1.1\r\n"))
            return other.id
        return ""

    def reload_key(self) -> str:
        if self.key and os.path.isfile(self.key_file):  # a pipe can be read only once
            with contextlib.suppress(OSError, ValueError):
                self.key = _read_key(self.key_file)
        return self.key

    def _current_key(self, request: _Request, earlier: str) -> str:
        """Return the key or credential for the next attempt, or raise Refused."""
        if not self.credentials:
            return earlier
        credential = self.credentials.get(request.deadline)
        is_replaced = earlier and credential.split("_")[2] != earlier.split("_")[2]
        if request.may_be_applied and is_replaced:
            raise Denied("the host's API key has been replaced", "TALLY_EAUTH")
        return credential

    def send(self, request: _Request, timeout: float | None = None) -> _Response:
        """Repeat a request until it has succeeded, or raise Refused or OutcomeUnknown."""
        began = time.monotonic()
        request.timeout = self.timeout if timeout is None else timeout
        request.deadline = began + request.timeout
        key, rollbacks = self.key, self.rollbacks
        denying = set()
        failures, has_response, has_replaced_credential = 0, False, False
        foreign = ""  # that says more than the silence of the other nodes
        tls_errors: dict[_Node, str] = {}  # so do these, until the node completes a handshake
        error: Refused
        while True:
            if self.is_closed:
                error = Refused("the client is closed", "TALLY_EINVAL")
                break
            try:
                key = self._current_key(request, key)
            except Refused as refusal:
                error = refusal
                break
            node = self.current
            data = self._encode(request, node, key, failures >= len(self.nodes))
            if rollbacks != self.rollbacks:
                error = RolledBack("the data was rolled back or replaced", "TALLY_ESTALE")
                break
            pause = 0.0
            try:
                response = self._attempt(request, node, data)
            except ssl.SSLCertVerificationError as cause:
                denying.add(node)
                is_final = len(denying) == len(self.nodes) and not request.outlasts_distrust
                kind = Denied if is_final else Unavailable
                tls_errors[node] = f"{node.address}: {cause}; {_tls_advice(cause)}"
                error = kind(tls_errors[node], "TALLY_EAUTH")
            except PermissionError as cause:
                denying.add(node)
                kind = Denied if len(denying) == len(self.nodes) else Unavailable
                error = kind(f"{node.address}: {cause}; use sudo, or join the socket's group",
                             "TALLY_EACCES")
            except OSError as cause:
                self._record_failure(node)
                denying.discard(node)  # it may be restarting with a new certificate
                if isinstance(cause, _Foreign):
                    foreign = f"{node.address}: {cause}"
                text = f"no response from {node.address}: {cause}{_connection_advice(node, cause)}"
                if not request.has_connected:
                    if type(cause) is ssl.SSLError:  # its subclasses report a lost connection
                        tls_errors[node] = text
                    text = next(iter(tls_errors.values()), text)
                error = Unavailable(foreign or text, "TALLY_ECONN")
                # Waiting would not help, unless a node can be reached in another way.
                if request.is_too_large(cause) and not has_response and failures >= len(self.nodes):
                    error = Refused(foreign, "TALLY_ETOOBIG")
            else:
                foreign, has_response = "", True
                if response.status < 300:
                    return response
                error = response.error()
                if error.code == "TALLY_ERANGE" and request.is_stream:
                    raise Gap(str(error), error.code)
                if "x-tally-final" in response.headers:
                    raise error  # this is also the result of any earlier attempt
                was_replaced = has_replaced_credential
                has_replaced_credential = response.status == 401
                if response.status == 401 and self.credentials and not was_replaced:
                    self.credentials.discard(key)
                    continue
                # A repetition is recognized only if it has the same API key.
                if response.status == 401 and self.key and not request.may_be_applied:
                    if self.reload_key() != key:
                        key = self.key
                        continue
                if response.status == 503 and request.may_be_applied:  # its text would deny that
                    error.args = (f"the cluster is unavailable ({error.code})",)
                if error.code == "TALLY_ERATE":
                    pause = float(response.headers.get("retry-after", 1))
            if request.has_connected:
                tls_errors.pop(node, None)
            if not isinstance(error, Unavailable):
                break
            if not pause:
                self.fail_over(node)
                failures += 1
                if failures % len(self.nodes) == 0:
                    pause = self.backoff(min(0.01 * failures, 0.2), began)
            if request.may_be_applied and not request.id:
                break
            if time.monotonic() + pause >= request.deadline and rollbacks == self.rollbacks:
                break
            time.sleep(pause)
        if not request.may_be_applied:
            raise error
        unknown = OutcomeUnknown(f"the write may have been applied: {error}", "TALLY_EUNKNOWN")
        unknown.id = request.id
        raise unknown


# --- Settings; see tally-client.conf(5), and src/client/settings.c for the reasons

_HOST_FILE = "/etc/tally/client.conf"
_FILE_BYTES = 65536
_VARIABLES = "TALLY_URL", "TALLY_SOCKET", "TALLY_KEY", "TALLY_CA", "TALLY_TENANT"
_JOB_VARIABLES = {"TALLY_URL": "TALLY_LOCK_SOURCE", "TALLY_KEY": "TALLY_LOCK_KEY",
                  "TALLY_CA": "TALLY_LOCK_CA", "TALLY_TENANT": "TALLY_LOCK_TENANT"}


def _may_exist(path: str) -> bool:
    with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):
        return bool(os.lstat(path))
    return False


def _has_trusted_owner(file: str | int) -> bool:
    return os.stat(file).st_uid in (0, os.geteuid())


def _is_trusted_home(directory: str) -> bool:
    return _has_trusted_owner(directory) and not os.stat(directory).st_mode & 0o002


def _find_conf() -> str:
    directory, below = os.environ.get("XDG_CONFIG_HOME", ""), ""
    if not os.path.isabs(directory):
        directory, below = os.environ.get("HOME", ""), "/.config"
    if os.path.isabs(directory) and os.path.exists(directory) and _is_trusted_home(directory):
        own = f"{directory}{below}/tally/client.conf"
        if _may_exist(own):
            return own
    return _HOST_FILE if _may_exist(_HOST_FILE) else ""


def _parse_value(text: str) -> str:
    if re.match(r"[ \t\r]+#", text):
        return ""
    text = text.lstrip(" \t\r")
    mark = text[0] if text.startswith(("'", '"')) else ""
    if mark:
        value, closing, rest = text[1:].partition(mark)
        if not closing:
            raise ValueError("the closing quote is missing")
    else:
        value = re.split("[ \t\r\"']", text)[0]
        rest = text[len(value):]
    if rest.lstrip(" \t\r")[:1] not in ("", "#"):
        raise ValueError("unexpected text after the value; write a list without spaces, "
                         "and quote a path that has any")
    if mark != "'" and re.search(r"[$`\\]", value):
        raise ValueError("variables, commands and escapes are not expanded; "
                         "write the value in full")
    return value


def _check_value(name: str, value: str) -> None:
    if name == "TALLY_TENANT":
        if not re.fullmatch(r"(?!\.)[A-Za-z0-9._-]{1,64}", value):
            raise ValueError("invalid tenant name")
        return
    if name == "TALLY_URL" and not value.startswith("http"):
        raise ValueError("expected http://HOST:PORT or https://HOST:PORT")
    paths = [value]
    if name in ("TALLY_URL", "TALLY_SOCKET"):
        paths = [node.address for node in _parse_nodes(value) if isinstance(node.address, str)]
    if not all(map(os.path.isabs, paths)):
        raise ValueError("expected the absolute path of a file")


def _parse_line(line: str) -> tuple[str, str]:
    match = re.fullmatch(r"(?:export[ \t\r]+)?([^ \t\r=]*)[ \t\r]*=(.*)", line)
    if not match:
        raise ValueError("expected NAME=VALUE")
    if match[1] not in _VARIABLES:
        raise ValueError("unknown variable; expected one of " + ", ".join(_VARIABLES))
    value = _parse_value(match[2])
    if value:
        _check_value(match[1], value)
    elif match[1] != "TALLY_CA":  # the system's CAs select no other cluster, tenant or rights
        raise ValueError(f"{match[1]} is empty; give a value, or remove the line")
    return match[1], value


def _read_conf(path: str) -> dict[str, str]:
    with open(path, "rb") as file:
        if path != _HOST_FILE and not _has_trusted_owner(file.fileno()):
            raise ValueError(f"{path} belongs to another user; change its owner, or remove it")
        data = file.read(_FILE_BYTES + 1)
    if len(data) > _FILE_BYTES or b"\0" in data:
        raise ValueError(f"{path} is not a text file of at most {_FILE_BYTES} bytes")
    conf = {}
    for number, line in enumerate(os.fsdecode(data).split("\n"), 1):
        line = line.strip(" \t\r")
        if not line or line[0] in "#;":
            continue
        try:
            name, value = _parse_line(line)
        except ValueError as cause:
            raise ValueError(f"{path}:{number}: {cause}") from None
        conf[name] = value
    if any(conf.values()) and not _address_lists(conf):
        raise ValueError(f"{path} needs TALLY_URL or TALLY_SOCKET, "
                         "because its settings apply only to its own addresses")
    return conf


def _address_lists(variables: Mapping[str, str]) -> list[str]:
    return [variables[name] for name in ("TALLY_URL", "TALLY_SOCKET") if variables.get(name)]


def _addresses(*lists: str) -> set[object]:
    return {(node.scheme, node.address) for text in lists for node in _parse_nodes(text)}


def _settings(nodes: str | None, key_file: str | None, ca_file: str | None,
              tenant: str | None) -> tuple[str, str | None, str | None, str | None]:
    """Complete the arguments from the environment and client.conf."""
    path = _find_conf()
    conf = _read_conf(path) if path else {}
    job = {name: value for name, own in _JOB_VARIABLES.items() if (value := os.environ.get(own))}
    for name in "TALLY_URL", "TALLY_SOCKET":
        if nodes is None and (nodes := os.environ.get(name)) == "":
            raise ValueError(f"{name} is empty; give an address, or unset it")
    if nodes is None:
        nodes = (_address_lists(job) or _address_lists(conf) or [_default_socket()])[0]
    if _addresses(nodes) <= _addresses(*_address_lists(job)):
        path, conf = "the settings of `tally lock`", job
    key_file = os.environ.get("TALLY_KEY") if key_file is None else key_file
    ca_file = ca_file or os.environ.get("TALLY_CA")
    tenant = os.environ.get("TALLY_TENANT") if tenant is None else tenant
    # The defaults may be another tenant, and more rights.
    if tenant == "":
        raise ValueError("tenant or TALLY_TENANT is empty; name a tenant, such as default, or omit it")
    if key_file == "":
        raise ValueError("key_file or TALLY_KEY is empty; name a key file, or omit it")
    taken_key = None if key_file else conf.get("TALLY_KEY")
    taken_tenant = None if tenant else conf.get("TALLY_TENANT")
    used, known = _addresses(nodes), _addresses(*_address_lists(conf))
    if used <= known:
        return nodes, key_file or taken_key, ca_file or conf.get("TALLY_CA"), tenant or taken_tenant
    if used & known and (taken_key or taken_tenant):
        raise ValueError(f"only some of the addresses are in {path}, so its "
                         f"{'API key' if taken_key else 'tenant'} does not apply; "
                         "add the others there, or give your own")
    return nodes, key_file, ca_file, tenant


# --- Streams

class Stream(Iterator[_T]):
    """An endless iterator for one thread, which reconnects for as long as it takes.

    It begins when it is created, and misses and repeats nothing, or else raises Gap. Everything
    up to `position` has been returned: pass it as `after` to continue in another process."""

    def __init__(self, cluster: _Cluster, target: str, unit: str, after: int | None,
                 decode: Callable[[Any], _T | None]) -> None:
        self._unit, self._decode = unit, decode
        self._batches = _follow(cluster, target, unit, after)
        self._complete, lines = next(self._batches)
        self._lines = deque(lines)
        self._failure: Error | None = None
        self._pid = os.getpid()

    @property
    def position(self) -> int:
        """A revision for a watch, and a sequence number for events."""
        return int(self._lines[0][self._unit]) - 1 if self._lines else self._complete

    def __next__(self) -> _T:
        if self._pid != os.getpid():  # it would take the changes away from its parent
            raise Gap("a forked process must open its own stream", "TALLY_ERANGE")
        while not self._failure:
            if self._lines:
                item = self._decode(self._lines.popleft())
                if item is not None:
                    return item
                continue
            try:
                self._complete, lines = next(self._batches)
                self._lines.extend(lines)
            except StopIteration:
                self._failure = Gap("the stream was closed or interrupted", "TALLY_ERANGE")
            except Error as error:
                self._failure = error
        raise self._failure

    def close(self) -> None:
        """Close the connection, as dropping the last reference also does."""
        self._batches.close()


def _batches(lines: Iterable[Any], unit: str) -> Iterator[tuple[int, list[Any]]]:
    """Yield each position at which a stream can resume, with the lines that lead to it.

    A watch cannot resume within a revision, so its changes are held until it is complete."""
    held: list[Any] = []
    for line in lines:
        op = line.get("op")
        if op == "lost":
            raise Gap(line["error"], "TALLY_ERANGE")
        if op == "ended":  # the next request is refused with the reason, if that lasts
            return
        position = int(line[unit])
        if op is None:  # an event
            yield position, [line]
            continue
        complete = position if op == "progress" else position - 1
        if held and int(held[0][unit]) <= complete:
            yield complete, held
            held = []
        elif op == "progress":
            yield complete, []
        if op != "progress":
            held.append(line)


def _follow(cluster: _Cluster, target: str, unit: str,
            after: int | None) -> Generator[tuple[int, list[Any]], None, None]:
    """Yield the batches of a stream across connections."""
    rollbacks, has_begun = cluster.rollbacks, False
    while rollbacks == cluster.rollbacks:
        start = "" if after is None else f"&from={after:d}"
        head = f"GET {_API}{target}&progress=10000{start} HTTP/1.1\r\n"
        try:
            request = _Request(head, is_stream=True, outlasts_distrust=has_begun)
            connection = cluster.send(request).stream
        except RolledBack:
            break
        except Unavailable:
            if not has_begun:
                raise
        else:
            assert connection
            with contextlib.closing(connection), contextlib.suppress(OSError):
                for after, lines in _batches(connection.lines(), unit):
                    if rollbacks != cluster.rollbacks or cluster.is_closed:
                        break
                    if unit == "revision":
                        cluster.observe_stream(connection, after)
                    has_begun = True
                    yield after, lines
            cluster.fail_over(connection.node)
        time.sleep(cluster.backoff(0.1, time.monotonic()))
    raise Gap("the data was rolled back or replaced", "TALLY_ERANGE")


# --- Operations

class _Operations:
    """What a Client and a Lock have in common."""

    def __init__(self, cluster: _Cluster, fence: str | None) -> None:
        self._cluster, self._fence = cluster, fence
        self._outlasts_distrust = False

    def _send(self, request: _Request) -> _Response:
        request.outlasts_distrust = self._outlasts_distrust
        return self._cluster.send(request)

    def _read(self, route: str, arguments: Mapping[str, Any], headers: str = "") -> _Response:
        path = route if route.startswith("/") else _API + route
        return self._send(_Request(f"GET {path}{_query(arguments)} HTTP/1.1\r\n{headers}"))

    def _write(self, method: str, route: str, body: bytes | None,
               arguments: dict[str, Any]) -> _Response:
        if isinstance(arguments.get("perm"), int):
            arguments["perm"] = f"{arguments['perm']:o}"
        if method != "DELETE" and _CREATING.fullmatch(route) and not arguments.get("setattr"):
            if arguments.get("perm") is not None:  # or an existing entry would ignore it
                arguments.setdefault("strict_perm", True)
        key, may_be_applied = None, False
        if _DEDUPLICATED.fullmatch(route):
            key = arguments.pop("id", None)
            if key is None:
                key = _GENERATED_ID_MARK + os.urandom(13).hex()
            elif not isinstance(key, str) or not key.strip():
                raise ValueError("id must be a string that is not empty")
            else:
                may_be_applied = len(key) == 32 and key.startswith(_GENERATED_ID_MARK)
        target = route if route.startswith("/") else _API + route
        headers = _header("Idempotency-Key", key) + _header("X-Tally-Fence", self._fence)
        if (mask := _umask()) != 0o022:
            headers += f"X-Tally-Umask: {mask:03o}\r\n"
        if body is not None:
            headers += "Content-Type: application/octet-stream\r\n"
        if body is None and any(isinstance(v, (list, dict, bytes)) for v in arguments.values()):
            body = json.dumps(_document(arguments)).encode()
        else:
            target += _query(arguments)
        head = f"{method} {target} HTTP/1.1\r\n{headers}"
        try:
            return self._send(_Request(head, body or b"", is_write=True, id=key,
                                       may_be_applied=may_be_applied))
        except LockLost as error:
            if not self._fence or self._fence != os.environ.get("TALLY_FENCE"):
                raise
            raise LockLost(_FENCED, error.code) from None

    def call(self, method: str, route: str, body: bytes | None = None, /, **arguments: Any) -> Any:
        """Perform any operation that ends, as in call("GET", "fs/stat", path="app").

        The arguments are those of the HTTP API; write from_ for from. Return the decoded
        response if it is JSON, and otherwise bytes."""
        if method not in ("GET", "POST", "PUT", "DELETE") or (method == "GET" and body):
            raise ValueError("expected POST, PUT, DELETE, or GET without a body")
        route = quote(route.removeprefix(_API))
        if route in ("watch", "events/subscribe"):
            raise ValueError("use watch() or events() for a stream")
        arguments = {name.removesuffix("_"): value for name, value in arguments.items()}
        if method == "GET":
            response = self._read(route, arguments)
        else:
            response = self._write(method, route, body, arguments)
        is_json = response.headers.get("content-type", "").startswith("application/json")
        return json.loads(response.body) if is_json else response.body

    def _change(self, verb: str, name: str, body: bytes | None = None, /, **options: Any) -> Any:
        space, path = _split(name) if verb in ("set", "delete") else _split(name, "keys", "cache")
        route = _ROUTE_PREFIXES[space] + verb
        return json.loads(self._write("POST", route, body, dict(key=path, **options)).body)

    def get(self, name: str, **options: Any) -> bytes | None:
        """Return a value, or None if it does not exist. An option is point="10m-ago"."""
        space, path = _split(name)
        try:
            return self._read(_ROUTE_PREFIXES[space] + "get", dict(key=path, **options),
                              "Accept: application/octet-stream\r\n").body
        except NotFound:
            return None

    def set(self, name: str, value: str | bytes, **options: Any) -> int:
        """Store a value, and return its revision."""
        return int(self._change("set", name, _bytes(value), **options)["revision"])

    def setnx(self, name: str, value: str | bytes, **options: Any) -> int:
        """Like set, but raise Conflict if the entry exists."""
        return int(self._change("setnx", name, _bytes(value), **options)["revision"])

    def cas(self, name: str, old: str | bytes, new: str | bytes, **options: Any) -> int:
        """Like set, but raise Conflict unless the value is exactly `old`."""
        result = self._change("cas", name, old_value=_bytes(old), new_value=_bytes(new), **options)
        return int(result["revision"])

    def delete(self, name: str, **options: Any) -> None:
        """Delete an entry if it exists."""
        with contextlib.suppress(NotFound):
            self._change("delete", name, **options)

    def bump(self, name: str, amount: int = 1, **options: Any) -> int:
        """Add to a counter, and return the result, which is never negative."""
        return int(self._change("bump", name, value=amount, **options)["data"])

    def txn(self, compare: Iterable[Mapping[str, Any]] = (), then: Iterable[Mapping[str, Any]] = (),
            otherwise: Iterable[Mapping[str, Any]] | None = None, **options: Any) -> Transaction:
        """Run steps such as {"op": "set", "key": "a", "value": "2"} atomically, if conditions
        such as {"key": "a", "value": "1"} hold. If not, run `otherwise` or raise Conflict."""
        def encode(steps: Iterable[Mapping[str, Any]]) -> list[dict[str, Any]]:
            return [_document({**step, "key": _split(step["key"], "keys")[1]}) for step in steps]

        result = self.call("POST", "txn", compare=encode(compare), then=encode(then),
                           else_=None if otherwise is None else encode(otherwise), **options)
        return Transaction(result["succeeded"], int(result["revision"]),
                           [_member(step, "data") for step in result["results"]])

    def _list(self, space: str, path: str, values: bool) -> Iterator[tuple[str, bytes]]:
        after = None
        while True:
            # The node drops one final asterisk, which must not be the caller's.
            page = self.call("GET", _ROUTE_PREFIXES[space] + "iterate/prefix", prefix=path + "*",
                             after=after, limit=1000, values=values)
            for entry in page["data"]:
                if isinstance(entry, str):
                    entry = {"key": entry}
                after = _member(entry, "key") or base64.b64decode(entry["base64"])
                yield _join(space, after), _member(entry, "value") or b""
            if not page.get("more"):
                return

    def names(self, prefix: str = "") -> Iterator[str]:
        """Yield all names that start with prefix. They are read in pages, not as a snapshot."""
        return (name for name, _ in self._list(*_split_prefix(prefix), values=False))

    def items(self, prefix: str = "") -> Iterator[tuple[str, bytes]]:
        """Like names, but yield (name, value), for keys or the cache."""
        space, path = _split_prefix(prefix)
        if space == "blobs":
            raise ValueError("use names() and download() for blobs")
        return self._list(space, path, values=True)

    def upload(self, name: str, file: IO[bytes], **options: Any) -> int:
        """Store the rest of a file or pipe as a blob, atomically. Return its revision."""
        def read() -> bytes:
            chunk = bytearray()
            for part in iter(lambda: file.read(_CHUNK_BYTES - len(chunk)), b""):
                chunk += part
            return bytes(chunk)

        def prepare(route: str, body: bytes) -> Any:
            head = f"POST {_API}{route} HTTP/1.1\r\nContent-Type: application/octet-stream\r\n"
            return json.loads(self._cluster.send(_Request(head, body)).body)

        _, path = _split(name, "blobs")
        chunk = read()
        if len(chunk) < _CHUNK_BYTES:
            return self.set("/blobs/" + path, chunk, **options)
        hashes, size, retained = b"", 0, time.monotonic()
        while chunk:
            hashes += bytes.fromhex(prepare("blob/chunk", chunk)["hash"])
            size += len(chunk)
            if time.monotonic() - retained > _RETAIN_S:
                prepare("blob/retain", hashes)
                retained = time.monotonic()
            chunk = read()
        result = self.call("POST", "blob/commit", hashes, key=path, size=size, **options)
        return int(result["revision"])

    def download(self, name: str) -> Iterator[bytes]:
        """Yield a blob in pieces. Raise NotFound, or Conflict if it is replaced meanwhile."""
        _, path = _split(name, "blobs")
        entry = self.call("GET", "fs/stat", space="blobs", path=path)
        if entry["type"] != "file":
            raise Refused(f"{name!r} is not a regular file", "TALLY_ENOTREG")
        for start in range(0, int(entry["size"]), _CHUNK_BYTES):
            headers = _header("If-Match", f'"{entry["revision"]}"')
            headers += _header("Range", f"bytes={start}-{start + _CHUNK_BYTES - 1}")
            response = self._read("blob/get", {"key": path}, headers)
            if response.status != 206:
                raise Refused("a proxy has removed the header Range; "
                              "turn off its cache for this site", "TALLY_EIO")
            yield response.body

    def publish(self, topic: str, data: Any, **options: Any) -> int:
        """Publish data as one JSON event, and return its sequence number."""
        line = json.dumps(data, allow_nan=False).encode() + b"\n"
        return int(self.call("POST", "events", line, topic=topic, **options)["sequence"])

    def events(self, topic: str, after: int | None = None) -> Stream[Event]:
        """Follow a topic from now, or after a sequence number; 0 selects all retained events."""
        def decode(line: Any) -> Event:
            data = line["data"] if "data" in line else _member(line, "data")
            return Event(int(line["sequence"]), data)

        target = "events/subscribe" + _query({"topic": topic})
        return Stream(self._cluster, target, "sequence", after, decode)

    def watch(self, prefix: str = "", after: int | None = None) -> Stream[Change]:
        """Follow the names that start with prefix, from now or after a revision. The rename of
        a directory above them is reported too."""
        def decode(line: Any) -> Change | None:
            key, old = _member(line, "key") or b"", _member(line, "from")
            if not old and not key.startswith(_bytes(path)):
                return None
            return Change(int(line["revision"]), line["op"], _join(space, key),
                          _join(space, old) if old else None)

        space, path = _split_prefix(prefix)
        if path.endswith("*"):
            raise ValueError("a prefix is not a pattern; omit the asterisk")
        target = "watch" + _query({"space": space, "prefix": path, "ancestors": True})
        return Stream(self._cluster, target, "revision", after, decode)


def _session_request(verb: str, session: str, fence: str | None = None) -> _Request:
    """Return a request that is harmless to repeat, and so needs no idempotency record."""
    line = f"POST {_API}lock/{verb}?session={session} HTTP/1.1\r\n"
    return _Request(line + _header("X-Tally-Fence", fence), outlasts_distrust=True)


class Lock(_Operations):
    """A lock from Client.lock. The cluster applies its writes only while it is held; afterwards
    they raise LockLost. `fence` is a number that exceeds those of all earlier holders."""

    def __init__(self, cluster: _Cluster, grant: Mapping[str, Any], ttl: int) -> None:
        super().__init__(cluster, f"{grant['session']}:{grant['ino']}:{grant['fence']}")
        self.fence = int(grant["fence"])
        self._session, self._ttl = str(grant["session"]), ttl
        self._ended = threading.Event()
        self._pid = os.getpid()
        self._mounts = _mounts.Sync(cluster.timeout)
        self._renew(cluster.timeout)
        while self._remaining() < ttl / 3:  # a failover has used up most of that lease
            self._renew(cluster.timeout)
        threading.Thread(target=self._keep, name="tallyfs lock", daemon=True).start()
        try:
            self._mounts.catch_up(cluster.id, cluster.identify)
            self.check()
        except BaseException:
            self._ended.set()
            raise

    def _renew(self, timeout: float) -> None:
        sent = time.monotonic()
        self._cluster.send(_session_request("renew", self._session, self._fence), timeout)
        self._expiry = sent + self._ttl

    def _remaining(self) -> float:
        return self._expiry - time.monotonic()

    def _keep(self) -> None:
        with contextlib.suppress(Error):
            while not self._ended.wait(self._remaining() - self._ttl * 2 / 3):
                self._renew(self._remaining())
        self._ended.set()

    def _confirm(self) -> None:
        self.check()
        if self._pid != os.getpid():  # the process that took the lock does this
            return
        try:
            self._renew(self._cluster.timeout)
        except (Unavailable, OutcomeUnknown) as error:
            # Those would suggest that the statement's body has had no effect.
            raise LockLost(f"the lock may have been lost: {error}", "TALLY_ESESSION") from error

    def check(self) -> None:
        """Raise LockLost if a renewal has failed or is overdue. This sends no request."""
        if self._remaining() <= 0:
            self._ended.set()
        if self._ended.is_set():
            raise LockLost("the lock is no longer held", "TALLY_ESESSION")

    def sleep(self, seconds: float) -> None:
        """Like time.sleep, but raise LockLost as soon as check would."""
        end = time.monotonic() + seconds
        self.check()
        while time.monotonic() < end:
            self._ended.wait(min(end, self._expiry) - time.monotonic())
            self.check()


class Client(_Operations):
    """Connections to a cluster, which threads may share.

    nodes is a comma-separated list of sockets or URLs. The defaults come from TALLY_URL or
    TALLY_SOCKET, TALLY_KEY, TALLY_CA and TALLY_TENANT, in the environment or else in client.conf;
    see tally-client.conf(5). Writes obey the umask and TALLY_FENCE.
    A request is repeated for about `timeout` seconds, which restart while a body is transferred.
    """

    def __init__(self, nodes: str | None = None, *, key_file: str | None = None,
                 ca_file: str | None = None, tenant: str | None = None,
                 timeout: float = 60) -> None:
        cluster = _Cluster(*_settings(nodes, key_file, ca_file, tenant), timeout)
        super().__init__(cluster, os.environ.get("TALLY_FENCE"))

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the idle connections, and refuse further requests."""
        self._cluster.close()

    @contextlib.contextmanager
    def lock(self, name: str, *, ttl: int = 15, wait: float = math.inf,
             shared: bool = False) -> Iterator[Lock]:
        """Hold the lock of a key during a with statement, and renew its lease of ttl seconds.

        Raise Locked after waiting in line for `wait` seconds. The end of the statement raises
        LockLost unless the cluster confirms that the lock was held throughout. A missing key is
        created empty, so give the lock another name than the data that it protects.

        The statement begins once this host's mounts of the cluster show every earlier write, and
        its end waits until they have stored the files that it closed. If a mount fails to do so
        within the client's timeout, the lock is released, and the statement raises Unavailable
        or OutcomeUnknown, respectively."""
        try:
            held = self._acquire(_split(name, "keys")[1], ttl, time.monotonic() + wait, shared)
        except _mounts.MountError as error:
            raise Unavailable(str(error), "TALLY_EAGAIN") from None
        try:
            try:
                yield held
            finally:  # the next holder must also see what a body that failed has written
                doubt = held._mounts.wait_for_closes() if held._pid == os.getpid() else ""
            held._confirm()
            if doubt:
                raise OutcomeUnknown(doubt, "TALLY_EUNKNOWN")
        finally:
            if held._pid == os.getpid():  # not by a forked process that exits
                held._ended.set()
                self._close_session(held._session, ttl)

    def _close_session(self, session: str, ttl: int) -> None:
        with contextlib.suppress(Error):  # it has ended already, or will with its lease
            self._cluster.send(_session_request("release", session),
                               min(ttl, self._cluster.timeout))

    def _acquire(self, path: str, ttl: int, deadline: float, shared: bool) -> Lock:
        operations = _Operations(self._cluster, None)  # TALLY_FENCE is for data only
        call = operations.call
        holder = f"{socket.gethostname()}:{os.getpid()}"
        session, seen = "", 0
        has_begun = False
        while True:
            try:
                if not session:
                    self._cluster.reload_key()  # one that was replaced is about to be revoked
                    session, seen = call("POST", "lock/open", ttl=ttl, name=holder)["session"], 0
                has_begun = operations._outlasts_distrust = True
                left = deadline - time.monotonic()
                # Repeating this retains the place in the queue.
                grant = call("POST", "lock/acquire", key=path, session=session, shared=shared,
                             command=_command_name(), wait=left > 0)
                if grant["granted"]:
                    return Lock(self._cluster, grant, ttl)
                seen = call("GET", "lock/wait", session=session, seen=seen, timeout_ms=math.ceil(
                    1000 * min(left, ttl / 3, self._cluster.timeout / 2)))["seen"]
                self._cluster.send(_session_request("renew", session))
            except BaseException as error:
                is_outage = isinstance(error, (Unavailable, OutcomeUnknown))
                if is_outage and has_begun and time.monotonic() < deadline:
                    time.sleep(self._cluster.backoff(0.1, time.monotonic()))
                    continue
                if session:
                    self._close_session(session, ttl)
                if not isinstance(error, LockLost):
                    raise
                session = ""  # a waiter has nothing to lose, and queues again
