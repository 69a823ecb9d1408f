# SPDX-License-Identifier: Apache-2.0
"""Random, well-formed requests for every operation in doc/openapi.json.

An argument's schema gives its type and bounds. Its value is a boundary, one of a few colliding
paths, or a member of the same name from an earlier response. A request that has succeeded is
often sent again with one or two changes, which reaches combinations that chance would miss.

A new operation needs nothing here, unless an argument has a syntax of its own (WORDS), or
takes its value from a member with another name (SOURCES), or the operation succeeds only
directly after another (PRELUDES)."""
import base64
import collections
import dataclasses
import json
import re
from urllib.parse import quote

from . import openapi
from .client import JSON, RAW

FILES = ["app/a", "app/b", "app/d/a", "app/d/b", "app/e/a", "app/n", "b", "z/a"]
DIRECTORIES = ["app", "app/d", "app/e", "app/m", "z"]
PREFIXES = [directory + "/" for directory in DIRECTORIES]
# "-" and "0" sort directly around "/". The last but one is not UTF-8.
ODD_PATHS = ["", "/", "a", "ap", "app0", "app/d-", "app/d0", "app/a/a", "app/d/d/a", "app/*",
             "app//a", "app/../b", "app/a b+%\n\"", "app/\0", "app/\udcff", "app/" + "n" * 255]
LONG_PATH = "app/" + ("l" * 200 + "/") * 330
LONG_PATHS = [LONG_PATH[:length] for length in (477, 478, 479, 480, 481, 512)]
BOUNDARIES = sorted({2**bits + offset for bits in (0, 8, 12, 16, 20, 22, 31, 32, 53, 62, 63, 64)
                     for offset in (-2, -1, 0, 1)} | {-2**63, 2**64 // 1000, 2**63 // 10**9})
TIMES = ["now", "latest", "nightly", "1s-ago", "0s-ago", "1h", "99999999d-ago", "1970-01-01",
         "1969-12-31T23:59:59Z", "2262-04-12", "9999-12-31T23:59:59Z"]
TOPICS = ["b", "t"]
VERSIONS = ["0" * 16, "1" * 16, "2" * 16, "f" * 16]

# In these tables, OPERATION.ARGUMENT takes precedence over ARGUMENT.
WORDS = {
    "age": ["7d", "1s", "off", "99999999d"], "allow": ["127.0.0.1", "10.0.0.0/8", "::/0"],
    "author": ["root", "user:0", "key:writer", "expiry", "root@n1", "@"],
    "bytes": ["1G", "64K", "off", "16777215T"], "candidate": VERSIONS,
    "config_set.name": ["log.slow_ms", "events.max_count"], "config_set.value": ["5", "1000"],
    "consistency": ["linearizable", "local", "bounded:1", "bounded:60000", f"bounded:{2**64 - 1}"],
    "duration": ["never", "1", "15m", "99999999d"], "file": ["index.html", "app.js"],
    "host": ["h1", "h2"], "label": ["nightly"], "level": ["info", "warning"],
    "key_create.owner": ["1000", "1000:0", "0", "1:", "www-data", "4294967295"],
    "name": ["user.a", "user.b", "user."], "node": ["n1", "n2", "n3"],
    "perm": ["0644", "0755", "0777", "0600", "0", "1777", "6755"], "secret": ["s" * 32, "t" * 40],
    "stage": ["s1", "s2"], "tenant": ["default", "acme", "spare"], "upload": ["u1"],
    "topic": TOPICS, "fs_topic.path": TOPICS, "transfer": ["0", "n1", "n2"], "version": VERSIONS,
    "X-Tally-Caller": ["0:0", "1000:1000", "1001:1001:1000", "4294967294:4294967294"],
}
SOURCES = {
    "at": "ino", "to_at": "ino", "parent": "ino", "from_parent": "ino", "reclaim": "session",
    "from": "revision", "after": "revision", "min_revision": "revision", "good_at": "revision",
    "min_start": "revision", "max_start": "revision", "events.from": "sequence",
    "subscribe.from": "sequence", "connection": "debug_connections.id", "expect": "dump.value",
    "api_key": "key_create.id", "key_revoke.key": "key_create.id",
    "key_disable.key": "key_create.id", "key_enable.key": "key_create.id",
    "backup_list.only": "backup_new.id",
    "id": "backup_new.id", "old": "backup_new.id", "new": "backup_new.id", "saved": "backup_new.id",
}
# A request that often precedes an operation, and the arguments with which that then follows.
# None stands for the latest value from a response.
PRELUDES = {
    "alias_revoke": ("alias_create", {}, {}),
    "apply": ("dump", {"prefix": "app/", "only": "keys", "base": True},
              {"prefix": "app/", "expect": None}),
    "cache_cad": ("cache_set", {"key": "app/n", "value": "1"}, {"key": "app/n"}),
    "cache_cas": ("cache_set", {"key": "app/n", "value": "1"}, {"key": "app/n"}),
    "cad": ("set", {"key": "app/n", "value": "1"}, {"key": "app/n"}),
    "cas": ("set", {"key": "app/n", "value": "1"}, {"key": "app/n"}),
    "fs_link": ("delete", {"key": "app/n"}, {"to": "app/n"}),
    "fs_lock": ("lock_open", {}, {"session": None}),
    "fs_rmdir": ("fs_mkdir", {"path": "app/m"}, {"path": "app/m"}),
    "fs_xattr_delete": ("fs_xattr_set", {"path": "app", "name": "user.a"},
                        {"path": "app", "name": "user.a"}),
    "history_include": ("history_exclude", {"path": "z", "yes": True}, {"path": "z"}),
    "watch_progress": ("watch", {"prefix": "app/", "feed": 1}, {"feed": 1}),
}
POINTS = {"point", "since", "until", "time", "diff.from", "diff.to", "restore.from"}
CONTENTS = {"value", "old_value", "new_value", "data", "body"}
PATHS = {"key", "path", "from", "to", "topic", "after", "prefix"}

Argument = collections.namedtuple("Argument", "place schema is_common")


def to_bytes(text):
    return text if isinstance(text, bytes) else text.encode(errors="surrogateescape")


def to_text(value):
    if isinstance(value, list):
        return ",".join(map(to_text, value))
    return value if isinstance(value, str) else json.dumps(value)


def members(value):
    """Yield the name and the value of each scalar in a JSON value."""
    for name, item in value.items() if isinstance(value, dict) else ():
        for element in item if isinstance(item, list) else [item]:
            if isinstance(element, dict):
                yield from members(element)
            else:
                yield name, element


def distinct_properties(schema):
    """Omit the other spellings of each argument: NAME_base64, and its aliases."""
    found = {}
    for name, part in schema["properties"].items():
        if "description" in part:
            found.setdefault(part["description"], (name, part))
    return dict(found.values())


def required_choices(schema):
    """Return lists of arguments. An object needs one of each list."""
    known = distinct_properties(schema)
    choices = [[name] for name in schema.get("required", [])]
    for group in schema.get("allOf", []):
        choices.append([c["required"][0] for c in group["oneOf"] if c["required"][0] in known])
    return choices


def to_json(value):
    """Send what JSON strings cannot hold as NAME_base64."""
    if isinstance(value, list):
        return [to_json(item) for item in value]
    if not isinstance(value, dict):
        return value
    result = {}
    for name, item in value.items():
        if isinstance(item, str) and re.search("[\0\udc80-\udcff]", item):
            result[name + "_base64"] = base64.b64encode(to_bytes(item)).decode()
        else:
            result[name] = to_json(item)
    return result


class Route:
    """One method and path of an operation. `name` is that of the operation."""

    def __init__(self, operation_id, path, method, spec):
        self.name = re.sub(r"_\d+$", "", operation_id)
        self.path, self.method, self.spec = path, method.upper(), spec
        self.arguments, self.required = {}, []
        for parameter in map(openapi.resolve, spec["parameters"]):
            self.add(parameter["name"], parameter["in"], parameter["schema"],
                     parameter.get("description"))
            if parameter.get("required"):
                self.required.append([parameter["name"]])
        self.arguments.pop("X-Tally-Tenant", None)  # it belongs to the caller
        self.has_tenant = "X-Tally-Tenant" in str(spec["parameters"])
        content = spec.get("requestBody", {}).get("content", {})
        self.has_json = JSON in content
        if self.has_json:
            self.required += required_choices(content[JSON]["schema"])
            for name, schema in distinct_properties(content[JSON]["schema"]).items():
                self.add(name, "json", schema, schema["description"])
        elif RAW in content:
            self.add("body", "body", {"type": "string"}, "the body")
            self.required.append(["body"])

    def add(self, name, place, schema, description):
        common = openapi.document["components"]["parameters"].get(name)
        is_common = bool(common) and common.get("description") == description
        self.arguments[name] = Argument(place, schema, is_common)


ROUTES = collections.defaultdict(list)  # by the name of the operation
for _id, _row in openapi.operations.items():
    _route = Route(_id, *_row)
    ROUTES[_route.name].append(_route)


@dataclasses.dataclass
class Request:
    route: Route
    arguments: dict

    def __str__(self):
        words = (f"{name}={ascii(value)[:600]}" for name, value in self.arguments.items())
        return f"{self.route.name} ({self.route.method}) {' '.join(words)}"

    def placed(self, *places):
        return {name: value for name, value in self.arguments.items()
                if self.route.arguments[name].place in places}

    def encode(self):
        """Return the method, target, body and headers."""
        def escape(value):
            return quote(to_bytes(to_text(value)), safe="")

        target, body, headers = self.route.path, None, self.placed("header")
        for name, value in self.placed("path").items():
            target = target.replace("{%s}" % name, escape(value))
        query = "&".join(f"{name}={escape(value)}" for name, value in self.placed("query").items())
        if self.route.has_json:
            body = to_json(self.placed("json"))
        elif "body" in self.arguments:
            body, headers["Content-Type"] = to_bytes(self.arguments["body"]), RAW
        return self.route.method, target + "?" * bool(query) + query, body, headers


class Memory(collections.defaultdict):
    """The recent values of each member of the responses, as NAME and as OPERATION.NAME."""

    def __init__(self):
        super().__init__(lambda: collections.deque(maxlen=24))

    def add(self, operation, value):
        for name, item in members(value):
            for recent in self[name], self[f"{operation}.{name}"]:
                if item in recent:
                    recent.remove(item)
                recent.append(item)


class Generator:
    """The requests of one caller.

    `mark` is included in the contents that it writes. `shared` is the Memory of all callers.
    `bait` has lists of values, by "path", "ino" and so on, that this caller must not reach."""

    def __init__(self, random, mark, shared):
        self.random, self.mark = random, mark
        self.own, self.shared, self.bait = Memory(), shared, {}
        self.successes = collections.defaultdict(lambda: collections.deque(maxlen=8))
        self.operation, self.oddness = None, 0

    def chance(self, probability):
        return self.random.random() < probability

    def is_odd(self):
        """Decide whether to use an unlikely value."""
        return self.chance(self.oddness)

    def look_up(self, table, name, default=None):
        return table.get(f"{self.operation}.{name}", table.get(name, default))

    # --- Learning

    def learn(self, request, values):
        """Remember a successful request, and the JSON values of its response."""
        self.successes[request.route.name].append(request)
        for value in values:
            self.own.add(request.route.name, value)
            self.shared.add(request.route.name, value)

    def recall(self, name, default=None):
        if self.bait.get(name) and self.is_odd():
            return self.random.choice(self.bait[name])
        recent = self.shared[name] if self.is_odd() or not self.own[name] else self.own[name]
        if not recent:
            return default
        return recent[-1] if self.chance(0.4) else self.random.choice(recent)

    # --- Values

    def number(self, name, low=0, high=2**64 - 1):
        value = str(self.recall(self.look_up(SOURCES, name, name)))
        if self.is_odd() and self.chance(0.7):
            value = high if self.chance(0.3) else self.random.choice(BOUNDARIES)
        elif value.isdecimal() and self.chance(0.9):
            value = int(value) + (self.random.choice((-1, 1)) if self.is_odd() else 0)
        else:
            value = self.random.choice((0, 1, 1, 2, 3, 100, 1000))
        return min(max(value, low), high)

    def path(self, name="path"):
        if self.is_odd():
            pools = [ODD_PATHS, ODD_PATHS, LONG_PATHS, PREFIXES, FILES, self.bait.get("path", FILES)]
            return self.random.choice(self.random.choice(pools))
        if name == "prefix":
            return self.random.choice(PREFIXES if self.chance(0.8) else DIRECTORIES)
        wants_directory = self.operation.endswith(("dir", "list"))
        return self.random.choice(DIRECTORIES if wants_directory != self.chance(0.1) else FILES)

    def contents(self):
        if self.is_odd():
            return self.random.choice(("", "\0\udcff", str(2**63 - 1), f"{self.mark}\n" * 900))
        return self.random.choice(("1", "1", self.mark, f"1\n{self.mark}\n2\n"))

    def point(self):
        if self.chance(0.75):
            return str(self.number("revision"))
        return self.random.choice((self.random.choice(TIMES), self.recall("history.time", "now"),
                                   self.recall("backup_new.id", "latest")))

    def cursor(self):
        """Return an earlier cursor, in which numbers may have been replaced."""
        def replace(match):
            return str(self.number("revision")) if self.is_odd() else match[0]

        return re.sub(r"\d+", replace, self.recall(f"{self.operation}.cursor", "9.0.8"))

    def records(self):
        """Return lines of a dump."""
        lines = []
        for path in sorted({self.path() for _ in range(self.random.choice((1, 1, 3)))}):
            record = self.random.choice((
                {"value": self.contents()}, {"value": self.contents(), "mode": "6755", "uid": 0},
                {"type": "dir"}, {"type": "symlink", "target": "a"}, {"type": "removal"},
                {"type": "char", "rdev": 259}, {"size": 1, "chunks": self.hashes()}))
            if self.is_odd():
                name = self.random.choice(("mtime_ns", "expires_at_ms", "uid", "size"))
                record[name] = self.number(name)
            lines.append(json.dumps(to_json({"key": path, **record})) + "\n")
        return "".join(lines)

    def hashes(self):
        count = self.random.choice((0, 1, 1, 2))
        text = "".join(self.recall("hash", "00" * 32) for _ in range(count))
        return bytes.fromhex(text).decode(errors="surrogateescape")

    def numbers(self, separator, *names):
        """Join the first one or more of these numbers."""
        count = self.random.randint(1, len(names))
        return separator.join(str(self.number(name)) for name in names[:count])

    def string(self, name):
        composed = self.look_up({
            "cursor": self.cursor, "load.body": self.records, "apply.body": self.records,
            "blob_commit.body": lambda: self.random.choice((self.hashes(), "x")),  # is_inline
            "blob_patch.body": lambda: self.random.choice(("", "\0\0\0\0\1\0\0\0x", "x")),
            "blob_retain.body": self.hashes, "have": self.hashes,
            "revisions": lambda: self.numbers("-", "revision", "revision"),
            "X-Tally-Fence": lambda: self.numbers(":", "session", "ino", "fence"),
            "X-Tally-Job-Fence": lambda: str(self.number("session")),
            "X-Tally-Abandoned": lambda: self.random.choice("012"),
            "X-Tally-Umask": lambda: self.random.choice(("002", "027", "077")),
            "If-Match": lambda: str(self.number("revision")),
            "If-None-Match": lambda: self.random.choice(("*", str(self.number("revision")))),
            "Idempotency-Key": lambda: self.random.choice("ijk"),
            "Range": lambda: f"bytes={self.number('start')}-{self.number('size')}",
        }, name)
        qualified = f"{self.operation}.{name}"
        if composed:
            return composed()
        if self.look_up(WORDS, name) and not (name in PATHS and self.is_odd()):
            return self.random.choice(self.look_up(WORDS, name))
        if name in POINTS or qualified in POINTS:
            return self.point()
        if name in CONTENTS:
            return self.contents()
        if (name in PATHS and qualified not in SOURCES) or self.chance(self.oddness / 3):
            return self.path(name)
        return str(self.recall(self.look_up(SOURCES, name, name), "a"))

    def value(self, name, schema):
        schema = schema.get("oneOf", [schema])[0]
        kind = schema.get("type")
        if "enum" in schema:
            return self.random.choice(schema["enum"])
        if kind == "boolean":
            return self.chance(0.8)
        if kind == "integer" and "minimum" not in schema:
            return self.number(name, -2**63, 2**63 - 1)
        if kind == "integer":
            return self.number(name, schema["minimum"], schema.get("maximum", 2**64 - 1))
        if schema.get("pattern") == "^[0-9]+$":
            return str(self.number(name))
        if schema.get("pattern") == "^-?[0-9]+$":
            return str(self.number(name, -2**63, 2**63 - 1))
        if kind == "array":
            return [self.value(name, schema["items"]) for _ in range(self.random.randint(1, 3))]
        if kind == "object":
            parts = distinct_properties(schema)
            names = self.choose(required_choices(schema), dict.fromkeys(parts, 0.4))
            return {part: self.value(part, parts[part]) for part in names}
        return self.string(name)[:schema.get("maxLength")].ljust(schema.get("minLength", 0), "a")

    # --- Requests

    def choose(self, required, probabilities):
        """Return one name from each list in `required`, and some of the other names."""
        names = [self.random.choice(choices) for choices in required]
        return names + [name for name, probability in probabilities.items()
                        if self.chance(probability) and not any(name in c for c in required)]

    def create(self, route):
        density = self.random.choice((0.1, 0.25, 0.5))

        def probability(name, argument):
            if name in ("key", "path", "prefix", "session", "yes") or (
                    name == "from" and "at" in route.arguments):
                return 0.85
            is_rare = argument.is_common and name not in ("point", "space")
            return density / 6 if is_rare else density

        names = self.choose(route.required,
                            {name: probability(name, a) for name, a in route.arguments.items()})
        return Request(route, {name: self.value(name, route.arguments[name].schema)
                               for name in names})

    def mutate(self, request):
        route, arguments = request.route, dict(request.arguments)
        for name in self.random.choices(list(route.arguments), k=self.random.choice((1, 1, 2))):
            is_optional = not any(name in choices for choices in route.required)
            if is_optional and name in arguments and self.chance(0.5):
                del arguments[name]
            elif is_optional or name in arguments:
                arguments[name] = self.value(name, route.arguments[name].schema)
        return Request(route, arguments)

    def request(self, operation):
        self.operation = operation
        if self.successes[operation] and self.chance(0.5):
            self.oddness = 0.5
            return self.mutate(self.random.choice(self.successes[operation]))
        self.oddness = self.random.choice((0, 0.1, 0.4))
        return self.create(self.random.choice(ROUTES[operation]))

    def requests(self, operation):
        """Yield a request, perhaps after its prelude. Send each before taking the next."""
        if operation not in PRELUDES or self.chance(0.5):
            yield self.request(operation)
            return
        prelude, its_arguments, arguments = PRELUDES[operation]
        yield Request(ROUTES[prelude][0], its_arguments)
        request = self.request(operation)
        for name, value in arguments.items():
            recent = self.own[self.look_up(SOURCES, name, name)] or ["0"]
            request.arguments[name] = recent[-1] if value is None else value
        yield request

    def extreme(self, operation, name):
        """Repeat a successful request with the largest value that an argument may have."""
        request = self.random.choice(self.successes[operation])
        if name not in request.route.arguments:
            return request
        schema = request.route.arguments[name].schema
        if schema.get("type") == "integer":
            value = schema.get("maximum", 2**64 - 1 if "minimum" in schema else 2**63 - 1)
        else:
            limits = (255, 256, 480, 512, 2**16) if request.route.has_json else (255, 256, 480, 512)
            length = min(schema.get("maxLength", self.random.choice(limits)), 2**16)
            value = self.random.choice((LONG_PATH, "0" * (length - 1) + "1", str(2**64 - 1)))[:length]
        return Request(request.route, {**request.arguments, name: value})
