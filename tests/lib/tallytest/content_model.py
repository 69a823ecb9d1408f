# SPDX-License-Identifier: Apache-2.0
"""The API fuzzer's model of contents: valid requests whose results are predicted byte for byte.

A Model is the only writer of one directory in each namespace, and of one topic. A method with
@models draws a request for one of those operations, first creates what it needs, and checks
the response. Every entry that a step has changed is then read back."""
import base64
import collections
import hashlib
import itertools
import json
import os
import re
import struct
import threading
from urllib.parse import urlencode

from .client import JSON, RAW, refused
from .conditions import contents, draw_size
from .generator import ROUTES, to_text
from .mount import CHUNK, VALUE_MAX
from .process import operations

SPACES = "keys", "cache", "blobs"
VALUES, VERSIONED = ("keys", "cache"), ("keys", "blobs")
INLINE_MAX, EXTENTS_MAX, HEAD_MAX = 64 << 10, 512 << 10, 128 << 10
TARGET_MAX, PIECE_MAX = 4095, 1 << 20
UNIQUE_MIN = 32  # shorter contents may have been stored before
ATTR_SIZES = {1: 88, 2: 96}  # of binary attributes, by their version
TABLE = operations()
STEPS = {}  # by the name of the operation
BACKUP_LOCK = threading.Lock()  # a node has one backup and one upload at a time

Entry = collections.namedtuple("Entry", "data type xattrs", defaults=("file", {}))
EMPTY = Entry(b"")


def models(*names):
    def register(method):
        STEPS.update(dict.fromkeys(names, method))
        return method

    return register


def space_of(operation):
    return {"cache": "cache", "blob": "blobs"}.get(operation.split("_")[0], "keys")


def digest(data):
    return hashlib.blake2b(data, digest_size=32).digest()


def split(data, size=CHUNK):
    return [data[offset:offset + size] for offset in range(0, len(data), size)]


def hashes(data):
    return b"".join(map(digest, split(data)))


def resized(data, size):
    return data[:size].ljust(size, b"\0")


def overwritten(data, offset, piece):
    """Unlike pwrite(2), an empty write also extends the data to its offset."""
    return resized(data, offset) + piece + data[offset + len(piece):]


def is_text(data):
    return data.isascii() and b"\0" not in data


def encode(value):
    """Prepare a value for JSON. Bytes become a string, or NAME_base64."""
    if isinstance(value, list):
        return [encode(item) for item in value]
    if not isinstance(value, dict):
        return value.decode() if isinstance(value, bytes) else value
    return dict((f"{name}_base64", base64.b64encode(item).decode())
                if isinstance(item, bytes) and not is_text(item) else (name, encode(item))
                for name, item in value.items())


def member(value, name):
    """Return the bytes of NAME or NAME_base64, or None."""
    if f"{name}_base64" in value:
        return base64.b64decode(value[f"{name}_base64"])
    return value[name].encode() if name in value else None


def after_attributes(body):
    return body[ATTR_SIZES[body[0]]:]


def same(found, expected, where="the result"):
    """Require equality. Report only the first difference, since contents can have megabytes."""
    if found == expected:
        return
    if isinstance(found, bytes) and isinstance(expected, bytes):
        at = len(os.path.commonprefix([found, expected]))
        where += f" ({len(found)} bytes, expected {len(expected)}) at {at}"
        found, expected = found[at:at + 80], expected[at:at + 80]
    elif isinstance(found, dict) and isinstance(expected, dict):
        for name in found | expected:
            same(found.get(name), expected.get(name), f"{where}[{name}]")
    elif isinstance(found, (list, tuple)) and isinstance(expected, (list, tuple)):
        for index, pair in enumerate(itertools.zip_longest(found, expected)):
            same(*pair, f"{where}[{index}]")
    raise AssertionError(f"{where} is {found!r:.300} instead of {expected!r:.300}")


def parse_dump(body):
    """Return the entries by path. A file without its contents gets the type "digest"."""
    *records, end = map(json.loads, body.splitlines())
    same(end["type"], "end")
    entries, pieces = {}, []
    for record in records:
        if record["type"] == "data":
            pieces.append(member(record, "value"))
        elif record["type"] not in ("header", "dir"):
            pieces = [member(record, name) or b"" for name in ("value", "target", "digest")]
            xattrs = {item["name"]: member(item, "value") for item in record.get("xattrs", [])}
            entries[record["key"]] = pieces, "digest" if pieces[2] else record["type"], xattrs
    return {path: Entry(b"".join(pieces), *rest) for path, (pieces, *rest) in entries.items()}


def check_patch(space, patch, old, new):
    """A unified diff must turn the old entry's text into that of the new one."""
    old, new = (entry.data if entry and entry.type == "file" else b"" for entry in (old, new))
    if old != new and (space == "blobs" or not is_text(old + new)):
        assert patch.endswith(b" differ (%d and %d bytes)\n" % (len(old), len(new))), patch[-300:]
        return
    lines, result, position = old.splitlines(True), [], 0
    parts = re.split(rb"(?m)^@@ -(\d+)(,\d+)? .*\n", patch)
    for first, count, hunk in zip(parts[1::3], parts[2::3], parts[3::3]):
        start = int(first) - (count != b",0")
        edits = [(sign, text + b"\n" * (not lacks_newline))
                 for sign, text, lacks_newline in re.findall(rb"(.)(.*)\n(\\.*\n)?", hunk)]
        replaced = [text for sign, text in edits if sign != b"+"]
        same(replaced, lines[start:start + len(replaced)], "the old side of a hunk")
        result += lines[position:start] + [text for sign, text in edits if sign != b"-"]
        position = start + len(replaced)
    same(b"".join(result + lines[position:]), new, "the patched text")


class Model:
    """`client` sends the requests, except that `admin` sends those that need its role."""

    def __init__(self, rng, tenant, directory, client, admin):
        self.rng, self.tenant, self.client, self.admin = rng, tenant, client, admin
        self.directory, self.prefix = directory, directory + "/"
        self.paths = [self.prefix + name for name in "abcd"]
        self.tree = {space: {} for space in SPACES}
        self.events = []  # the sequence number, the value and the line of each
        self.past = collections.deque(maxlen=12)  # the revision and the tree after recent writes
        self.revision = 0
        self.succeeded, self.recent = collections.Counter(), collections.deque(maxlen=20)

    # --- Requests

    def call(self, operation, body=None, fails=None, headers=(), **arguments):
        """Send a request in one of its encodings. It must succeed, or get the error `fails`."""
        row, route = TABLE[operation], self.rng.choice(ROUTES[operation])
        raw = next((arg["name"] for arg in row["args"] if arg["body"]), None)
        if isinstance(arguments.get(raw), bytes) and (not route.has_json or self.chance()):
            body = arguments.pop(raw)
        headers = dict(headers)
        shown = {name: f"{len(value)} bytes" if isinstance(value, bytes) else f"{value!s:.200}"
                 for name, value in {**arguments, **headers, "body": body}.items()
                 if value is not None}
        self.recent.append(f"{operation} {shown}")
        target = re.sub(r"{(\w+)}", lambda match: arguments.pop(match[1]), route.path)
        if body is None and route.has_json:
            body, headers["Content_Type"] = json.dumps(encode(arguments)).encode(), JSON
        else:
            target += "?" + urlencode({name: to_text(value) for name, value in arguments.items()})
            headers.setdefault("Content_Type", None if body is None else RAW)
        if body and self.chance(0.1):  # use the chunked transfer coding
            body = iter(split(body, self.rng.randint(len(body) // 4 + 1, len(body))))
        client, other = self.client, self.admin
        if row["role"] == "admin":
            client, other = other, client
        client.send(route.method, target, body, **headers)
        if self.chance(0.8):  # reuse the node's buffers while the request may be waiting
            other.expect(200, "GET", "/health", X_Tally_Tenant=None, X_Padding="padding " * 500)
        response = client.receive()
        if fails:
            return refused(response, fails)
        assert response.status < 300, f"a valid request was refused: {response}"
        self.succeeded[operation] += 1
        self.revision = max(self.revision, response.revision)
        return response

    def pages(self, operation, items, name, **arguments):
        """Yield the items of a listing. A page follows a cursor, or else the last `name`."""
        while True:
            page = self.call(operation, limit=self.rng.choice((1, 2, 100)), **arguments).json
            yield from page[items]
            if not page.get("more"):
                return
            arguments |= {"after": page[items][-1][name]} if name else {"cursor": page["cursor"]}

    # --- Drawing

    def chance(self, probability=0.5):
        return self.rng.random() < probability

    def size(self, space, low=0, high=3 * CHUNK):
        return max(low, min(draw_size(self.rng, space), high))

    def text(self, *bounds):
        return contents(self.rng, f"mark-of-{self.tenant}", self.size(*bounds))

    def data(self, *bounds):
        """Return new contents: plain text, text that JSON must escape, or binary data."""
        infix = self.rng.choice((b"-of-", b'"\\\t%', b"\0\xff&="))
        return self.text(*bounds).replace(b"-of-", infix)

    def files(self, space):
        return [path for path, entry in self.tree[space].items() if entry.type == "file"]

    def vacant(self, space, other_than=None):
        path = self.rng.choice([path for path in self.paths if path != other_than])
        if self.tree[space].pop(path, None):
            self.call("fs_unlink", space=space, path=path)
        return path

    def writable(self, space):
        """Return a path that has a file or nothing."""
        paths = [path for path in self.paths if self.tree[space].get(path, EMPTY).type == "file"]
        return self.rng.choice(paths) if paths else self.vacant(space)

    def existing(self, space):
        """Return the path and the contents of a file."""
        if not self.files(space):
            self.write(space)
        path = self.rng.choice(self.files(space))
        return path, self.tree[space][path].data

    def state(self, space):
        """Return entries, current or past, that include a file; and the arguments to read them."""
        revision, tree = self.rng.choice(self.past)
        if space in VERSIONED and self.chance(0.3):
            if any(entry.type == "file" for entry in tree[space].values()):
                return tree[space], {"point": str(revision)}
        self.existing(space)
        return self.tree[space], {}

    def readable(self, space):
        entries, when = self.state(space)
        return *self.rng.choice([item for item in entries.items() if item[1].type == "file"]), when

    def chunk(self):
        """Return a chunk that the client may name, having read its hash or uploaded it."""
        path, data = self.existing("blobs")
        if data and self.chance():
            self.check_entry("blobs", path, self.tree["blobs"][path])
            return self.rng.choice(split(data))
        return self.upload(self.data("blobs", UNIQUE_MIN, CHUNK))

    def store(self, space, path, data):
        self.tree[space][path] = self.tree[space].get(path, EMPTY)._replace(data=data)

    def write(self, space):
        operation = {"keys": "set", "cache": "cache_set", "blobs": "blob_set"}[space]
        STEPS[operation](self, operation)

    # --- Values

    @models("get", "cache_get")
    def get(self, operation):
        path, entry, when = self.readable(space_of(operation))
        kind = self.rng.choice((RAW, JSON))
        response = self.call(operation, key=path, headers={"Accept": kind}, **when)
        same(response.body if kind == RAW else member(response.json, "data"), entry.data)

    @models("set", "cache_set", "setnx", "cache_setnx")
    def set(self, operation):
        space, data = space_of(operation), self.data("keys")
        path = self.vacant(space) if operation.endswith("nx") else self.writable(space)
        self.call(operation, key=path, value=data)
        self.store(space, path, data)
        if operation.endswith("nx"):
            self.call(operation, key=path, value=self.data(space), fails="EEXIST")

    @models("cas", "cache_cas", "cad", "cache_cad")
    def compare(self, operation):
        space = space_of(operation)
        path, old = self.existing(space)
        new = {"new_value": self.data(space)} if operation.endswith("cas") else {}
        self.call(operation, key=path, old_value=old[:-1] + b"!", **new, fails="ECOMPARE")
        self.call(operation, key=path, old_value=old, **new)
        if new:
            self.store(space, path, new["new_value"])
        else:
            del self.tree[space][path]

    @models("bump", "cache_bump")
    def bump(self, operation):
        path, total = self.vacant(space_of(operation)), 0
        for amount in self.rng.getrandbits(60), self.rng.randint(-2**60, 2**60):
            total = max(total + amount, 0)
            same(self.call(operation, key=path, value=amount).json["data"], str(total))
        self.store(space_of(operation), path, b"%d" % total)

    @models("txn")
    def txn(self, operation):
        (path, old), holds = self.existing("keys"), self.chance()
        branches = {name: [{"op": "set", "key": self.writable("keys"),
                            "value": self.data("keys", 0, VALUE_MAX // 2)},
                           {"op": "get", "key": path}] for name in ("then", "else")}
        compare = [{"key": path, "value": old if holds else old[:-1] + b"!"}]
        result = self.call(operation, compare=compare, **branches).json
        taken, _ = branches["then" if holds else "else"]
        self.store("keys", taken["key"], taken["value"])
        same(result["succeeded"], holds)
        same(member(result["results"][1], "data"), self.tree["keys"][path].data)

    @models("iterate", "cache_iterate", "blob_iterate")
    def iterate(self, operation):
        entries, when = self.state(space_of(operation))
        items = self.pages(operation, "data", "key", prefix=self.prefix, values=True, **when)
        same([(item["key"], item.get("size", member(item, "value"))) for item in items],
             [(path, len(data) if operation == "blob_iterate" and kind == "file" else data)
              for path, (data, kind, _) in sorted(entries.items())])

    # --- Files

    def check_entry(self, space, path, entry, **when):
        kind, expected, head = self.rng.choice((RAW, JSON)), entry.data, b""
        if space == "blobs" and entry.type == "file":
            listed = hashes(entry.data)
            expected = struct.pack("<IIQ", 1, len(listed) // 32, len(entry.data)) + listed
            head = entry.data[:HEAD_MAX] if kind == RAW and self.chance() else b""
        response = self.call("fs_read", space=space, path=path, with_head=bool(head),
                             headers={"Accept": kind}, **when)
        found = after_attributes(response.body) if kind == RAW else member(response.json, "data")
        same(found, expected + head * (len(found) > len(expected)), f"{space}/{path}")

    @models("fs_read")
    def read(self, _):
        space = self.rng.choice(SPACES)
        entries, when = self.state(space)
        self.check_entry(space, *self.rng.choice(list(entries.items())), **when)

    @models("fs_list")
    def list_values(self, operation):
        (entries, when), most = self.state("keys"), self.size("keys", 1)
        items = self.pages(operation, "entries", "name", path=self.directory, values_max=most,
                           **when)
        same([(self.prefix + item["name"], item["size"], member(item, "data")) for item in items],
             [(path, len(data), data if len(data) <= most else None)
              for path, (data, *_) in sorted(entries.items())])

    @models("fs_write")
    def write_file(self, operation):
        space = self.rng.choice(VALUES)
        path = self.writable(space)
        for mode in self.rng.choices(("replace", "append", "at"), k=3):
            old = b"" if mode == "replace" else self.tree[space].get(path, EMPTY).data
            offset = self.size(space) if mode == "at" else len(old)
            data = self.data(space, 0, VALUE_MAX - offset)
            self.call(operation, space=space, path=path, mode=mode, data=data,
                      **{"offset": offset} if mode == "at" else {})
            self.store(space, path, overwritten(old, offset, data))

    @models("fs_truncate", "fs_setattr")
    def truncate(self, operation):
        space = self.rng.choice(VALUES)
        (path, old), size = self.existing(space), self.size(space)
        self.call(operation, space=space, path=path, size=size)
        self.store(space, path, resized(old, size))

    @models("fs_rename", "fs_link")
    def move(self, operation):
        space = self.rng.choice(VERSIONED)
        source, _ = self.existing(space)
        path = self.vacant(space, other_than=source)
        self.call(operation, space=space, to=path, **{"from": source})
        if operation == "fs_link":
            self.call("fs_unlink", space=space, path=source)
        self.tree[space][path] = self.tree[space].pop(source)

    @models("fs_symlink")
    def symlink(self, operation):
        space, target = self.rng.choice(SPACES), self.text("keys", 1, TARGET_MAX)
        path = self.vacant(space)
        self.call(operation, space=space, path=path, target=target)
        self.tree[space][path] = Entry(target, "symlink")

    @models("fs_xattr_set")
    def set_xattr(self, operation, space=None):
        space, name = space or self.rng.choice(SPACES), self.rng.choice(("user.a", "user.b"))
        (path, data), value = self.existing(space), self.data("keys", 0, 2000)
        self.call(operation, space=space, path=path, name=name, value=value)
        self.tree[space][path] = Entry(data, "file", {**self.tree[space][path].xattrs, name: value})

    @models("fs_xattr_get")
    def get_xattrs(self, operation):
        space = self.rng.choice(SPACES)
        self.set_xattr("fs_xattr_set", space)
        entries, when = self.state(space)
        path, entry = max(entries.items(), key=lambda item: len(item[1].xattrs))
        names = self.call(operation, space=space, path=path, **when).text.split("\0")[:-1]
        same({name: self.call(operation, space=space, path=path, name=name, **when).body
              for name in names}, entry.xattrs)

    # --- Blobs

    def upload(self, data):
        for chunk in split(data):
            same(self.call("blob_chunk_set", chunk).json["hash"], digest(chunk).hex())
        return data

    @models("blob_set")
    def set_blob(self, operation):
        path, data = self.writable("blobs"), self.data("blobs")
        if self.chance(0.75):
            self.call(operation, data, key=path)
        else:
            field = b'--EDGE\r\nContent-Disposition: form-data; name="%s"\r\n\r\n%s\r\n'
            form = field % (b"key", path.encode()) + field % (b"blob", data) + b"--EDGE--\r\n"
            self.call(operation, form,
                      headers={"Content_Type": "multipart/form-data; boundary=EDGE"})
        self.store("blobs", path, data)

    @models("blob_get", "blob_download")
    def get_blob(self, operation):
        path, (data, *_), when = self.readable("blobs")
        headers = {}
        if data and self.chance():
            first, length = self.size("blobs") % len(data), self.size("blobs", 1)
            headers["Range"] = f"bytes={first}-{first + length - 1}"
            data = data[first:first + length]
        same(self.call(operation, key=path, headers=headers, **when).body, data)

    @models("blob_chunk_get")
    def get_chunk(self, operation):
        data = self.chunk()
        offset, length = self.size("blobs") % len(data), self.size("blobs", 0, CHUNK)
        same(self.call(operation, hash=digest(data).hex(), offset=offset, length=length).body,
             data[offset:][:length or None])

    @models("blob_patch")
    def patch(self, operation):
        path, data = self.writable("blobs"), self.chunk()
        for _ in range(8):
            data = data if self.chance() else self.chunk()  # a result can be the next base
            base = digest(data).hex()
            size = len(data) if self.chance(0.3) else self.size("blobs", UNIQUE_MIN, CHUNK)
            data, extents = resized(data, size), b""
            for _ in range(self.rng.randint(0, 3)):
                offset = self.size("blobs") % size
                piece = self.data("blobs", 1, min(size - offset, EXTENTS_MAX // 3 - 8))
                extents += struct.pack("<II", offset, len(piece)) + piece
                data = overwritten(data, offset, piece)
            same(self.call(operation, hash=base, size=size, extents=extents).json["hash"],
                 digest(data).hex(), "the hash")
        self.call("blob_commit", key=path, size=size, hashes=digest(data))
        self.store("blobs", path, data)

    @models("blob_retain")
    def retain(self, operation):
        self.call(operation, hashes=digest(self.chunk()) + digest(self.chunk()))

    @models("blob_commit", "blob_chunk_set")
    def commit(self, operation):
        path, data = self.writable("blobs"), self.data("blobs", operation == "blob_chunk_set")
        is_inline = operation == "blob_commit" and 0 < len(data) <= INLINE_MAX
        self.call("blob_commit", key=path, size=len(data), is_inline=is_inline,
                  hashes=data if is_inline else hashes(self.upload(data)))
        self.store("blobs", path, data)

    # --- Events

    @models("publish")
    def publish(self, operation):
        text = self.text("keys", 1, 70000).decode()
        if self.chance():
            lines = [(line, line) for line in text.splitlines()]
            response = self.call(operation, text.encode(), topic=self.directory)
        else:
            lines = [(json.dumps([text]), [text])]
            response = self.call(operation, topic=self.directory, data=[text])
        # A sequence number is the position in the topic at which the event's line ends.
        sequence = response.json["sequence"] - sum(len(line) + 1 for line, _ in lines)
        for line, value in lines:
            sequence += len(line) + 1
            self.events.append((sequence, value, f"{line}\n".encode()))

    @models("events", "subscribe", "fs_topic")
    def read_events(self, operation):
        while len(self.events) < 2:
            self.publish("publish")
        start = self.rng.randrange(max(1, len(self.events) - 1000), len(self.events))
        after = self.events[start - 1][0]
        if operation == "fs_topic":
            size = self.size("keys", 1)
            body = self.call(operation, path=self.directory, offset=after, size=size).body
            same(after_attributes(body)[24:], b"".join(e[2] for e in self.events[start:])[:size])
            return
        if operation == "events":
            found = self.call(operation, topic=self.directory, **{"from": after}).json["events"]
        else:
            target = f"events/subscribe?topic={self.directory}&from={after}"
            with self.client.stream(target) as lines:
                self.publish("publish")
                found = list(itertools.islice(map(json.loads, lines), len(self.events) - start))
            self.succeeded[operation] += 1
        same([(e["sequence"], e["data"]) for e in found], [e[:2] for e in self.events[start:]])

    # --- Bulk data

    def check_dump(self, space, entries, **when):
        same(parse_dump(self.call("dump", space=space, prefix=self.prefix, **when).body), entries)

    @models("dump")
    def dump(self, _):
        space = self.rng.choice(SPACES)
        entries, when = self.state(space)
        self.check_dump(space, entries, **when)

    @models("dump_missing")
    def dump_missing(self, operation):
        space = self.rng.choice(VERSIONED)
        entries, when = self.state(space)
        digests = {path: digest(hashes(e.data)) for path, e in entries.items() if e.type == "file"}
        have = {value for value in digests.values() if self.chance()}
        have.update(split(self.rng.randbytes(self.size("keys") // 32 * 32), 32))
        response = self.call(operation, space=space, prefix=self.prefix,
                             have=b"".join(sorted(have)), **when)
        same(parse_dump(response.body),
             {path: Entry(digests[path], "digest", e.xattrs) if digests.get(path) in have else e
              for path, e in entries.items()})

    @models("load", "apply")
    def load(self, operation):
        space, lines, arguments = self.rng.choice(VERSIONED), [], {}
        paths = sorted({self.writable(space) for _ in range(self.rng.randint(1, 3))})
        for path in paths:
            if space == "blobs":
                data = self.upload(self.data(space))
                record = {"size": len(data), "chunks": hashes(data)}
            else:
                data = self.data(space, 0, VALUE_MAX // len(paths))
                record = {"value": data}
            record |= {"key": path, "space": space}
            lines.append(json.dumps(encode(record)).encode() + b"\n")
            self.store(space, path, data)
        if operation == "apply":
            arguments["prefix"] = self.prefix
            base = self.call("dump", only=space, base=True, no_values=True, **arguments)
            if self.chance():
                arguments["stage"] = self.rng.randbytes(8).hex()
                self.call(operation, space=space, step="stage", records=lines.pop(0), **arguments)
                arguments["parts"] = 1
            arguments["expect"] = json.loads(base.body.splitlines()[-1])["value"]
        self.call(operation, space=space, records=b"".join(lines), **arguments)

    # --- The history and backups

    def copy_tree(self):
        return {space: dict(entries) for space, entries in self.tree.items()}

    def return_to(self, tree):
        self.tree |= {space: dict(tree[space]) for space in VERSIONED}

    @models("diff")
    def diff(self, operation):
        (start, old), (end, new) = sorted(self.rng.choices(self.past, k=2), key=lambda p: p[0])
        changes = self.pages(operation, "changes", None, path=self.directory,
                             **{"from": start, "to": end})
        patches = {(change["space"], change["path"]): member(change, "patch") for change in changes}
        for space, path in itertools.product(VERSIONED, self.paths):
            check_patch(space, patches.pop((space, path), b""),
                        old[space].get(path), new[space].get(path))
        same(patches, {})

    @models("history")
    def history(self, operation):
        self.existing("keys")
        start, old = self.revision, dict(self.tree["keys"])
        self.write("keys")
        change, = self.pages(operation, "versions", None, key=self.directory, all=True, patch=True,
                             after=start, until=self.revision)
        path = change["path"]
        check_patch("keys", member(change, "patch") or b"", old.get(path), self.tree["keys"][path])

    @models("revert", "restore")
    def undo(self, operation):
        revision, tree = self.rng.choice(self.past)
        self.write(self.rng.choice(VERSIONED))
        self.call(operation, path=self.directory, yes=True,
                  **{"since" if operation == "revert" else "from": str(revision)})
        self.return_to(tree)

    @models("backup_new", "backup_data", "restore_upload")
    def back_up(self, _):
        with BACKUP_LOCK:
            tree, no_tenant = self.copy_tree(), {"X_Tally_Tenant": None}
            backup = self.call("backup_new", tenant=self.tenant, headers=no_tenant).json["id"]
            self.write(self.rng.choice(VERSIONED))
            data = self.call("backup_data", id=backup, headers=no_tenant).body
            for number, piece in enumerate(split(data, PIECE_MAX)):
                self.call("restore_upload", upload="u", offset=number * PIECE_MAX, data=piece,
                          headers=no_tenant)
            self.call("restore", upload="u", path=self.directory, yes=True)
            self.return_to(tree)

    # --- Running

    def step(self, operation):
        before = self.past[-1][1]
        STEPS[operation](self, operation)
        for space, path in itertools.product(SPACES, self.paths):
            entry = self.tree[space].get(path)
            if entry and entry != before[space].get(path):
                self.check_entry(space, path, entry)
                if space == "blobs" and entry.type == "file":  # that has checked only its hashes
                    same(self.call("blob_get", key=path).body, entry.data, f"blobs/{path}")
        if self.tree != before:
            self.past.append((self.revision, self.copy_tree()))

    def check_all(self):
        for space in SPACES:
            self.check_dump(space, self.tree[space])

    def run(self):
        """Use every operation, in a random order."""
        try:
            for space in SPACES:
                self.call("fs_mkdir", space=space, path=self.directory)
            self.past.append((self.revision, self.copy_tree()))
            # Backups are slow, and one step uses all their operations.
            deck = [name for name in STEPS if STEPS[name] is not Model.back_up] + ["backup_new"]
            for operation in self.rng.sample(deck, len(deck)):
                self.step(operation)
            self.check_all()
            same(STEPS.keys() - self.succeeded.keys(), set(), "what was never sent")
        except Exception:
            print(f"The last requests of the tenant {self.tenant}:", *self.recent, sep="\n")
            raise
