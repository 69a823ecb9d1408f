# SPDX-License-Identifier: Apache-2.0
"""Translate the `.result` of an operation into the content of an OpenAPI response.

A result lists bodies separated by "or", and may end with "; " and a note:

    body    = "empty" | media type | "lines of" type | type
    type    = "{" member, ... "}" | "[" type or type ... "]" | SHAPE | scalar | a|b|c
    member  = name | name ": " type       its type defaults to that in TYPES
            | name "?" ...                likewise, but it may be absent
            | NAME ": " type              any name has this type
            | SHAPE "..."                 the members of that shape
            | "..."                       further members
    scalar  = string | integer | number | boolean | any | bytes, and "?" if it may be null

A member of type bytes is a string, or else NAME_base64 takes its place.
tests/integ/test_openapi.py compares the results with real responses.
"""
import re

TYPES = {name: kind for kind, names in {
    "boolean": """confined copying dry_run encrypted granted ignored_owners implicit incremental
        is_leader joining more ok private ready succeeded success truncated""",
    "bytes": "data key key_name path prefix target value",
    "integer": """added burst bytes changed chunks consecutive_failures copy_percent
        corrupt_chunks create_revision damaged deleted disconnected_sessions done entries
        entries_done entries_total errors events expired failures failures_tolerated first format
        format_max gid held index length newest nlink offset oldest percent pid rdev records
        refusals removed repaired requests revision sequence size subscriptions successes term
        tid total ttl uid version writes api_keys_not_restored bytes_after bytes_before bytes_written
        log_bytes_after log_bytes_before changes_kept healthy_voters raw_length voters""",
    "string": """action address alias allow client cluster_id code compression counters created
        data_hash emitted_at end entity error expires fence hash holder id key_id kind
        label last_used leader leader_name limiting_factor listener location message mode name
        node-badge-id node_id operation owner parent reason revoked role
        seen self service session severity source space start state state_hash status step tenant
        time timeline timeline_id timestamp topic type unit uptime wait wait_channel""",
}.items() for name in names.split()}
# Members with these endings are integers.
UNITS = ("_bytes", "_chunks", "_entries", "_index", "_ms", "_ns", "_revision", "_s", "_size", "_us")

SHAPES = {
    "ATTRIBUTES": """{type: file|dir|symlink|fifo|socket|char|block, ino: string, size, mode, uid,
        gid, nlink, revision, create_revision, version, mtime_ns: string, ctime_ns: string,
        atime_ns?: string, rdev?, expires_at_ms, implicit}""",
    "KEY": "string or {base64: string} or {key, value, revision} or {key, size, revision}",
    "CHANGE": """{revision, op: set|delete|expire|mkdir|rmdir|rename|symlink|attr, key, from?: bytes,
        version, ino: string}""",
    "EVENT": "{topic, sequence, emitted_at, data: any}",
    "NOTICE": "{op: progress|lost|ended, revision?, sequence?, oldest?, error?}",
    "RECORD": """{type: header|file|data|dir|fifo|socket|symlink|char|block|end|error, space?, key?,
        value?, target?, size?, mode?, uid?, gid?, rdev?, mtime_ns?, atime_ns?, expires_at_ms?,
        xattrs?: [{name: bytes, value}], revision?, version?, entries?, digest?: bytes, origin?: string, chunks?: bytes, fixed?: boolean}""",
    "LOCK": """{kind: flock|posix, type: shared|exclusive, granted, session, owner, pid, wait, fence?,
        age?: integer, user?: bytes, command?: bytes,
        start?, end?, holder?: bytes, key_id?, revoked?: boolean, space?, key?, ino?: string}""",
    "MANIFEST": """{id, label, state: complete|corrupt|unreadable|'not encrypted', error?: string,
        incremental?, parent?, tenant?,
        encrypted?, timeline_id, created?, revision?, index?, term?, entries?, bytes?, size?, added_bytes?, data_hash?,
        sha256?: string, state_hash?, cluster_id?, parent_cluster_id?: string, fork_revision?, format?,
        compression?, location?, warning?: string}""",
    "PROGRESS": """{id, state, label, entries_done, entries_total, bytes_written, percent, error: string?,
        warning?: string}""",
    "LOCATION": """{location, path?: string, problems: [{kind: corrupt|lost|unreadable|unreachable|'not encrypted',
        message, cluster_id?,
        backup?: string, base?: string}], clusters: [{cluster_id, parent_cluster_id?: string, fork_revision?,
        backups: integer, bytes, newest_backups: [{MANIFEST..., age_s}], timelines: [{timeline_id,
        state: live|superseded|rival, readable: boolean, not_encrypted?: boolean,
        backups: integer, bases: integer, time, bytes?}],
        ranges: [{timeline, timeline_id, from: string,
        to: string, first_revision, last_revision, after_gap: boolean, bases: integer, segments: integer,
        bytes}]}]}""",
    "NEWEST": """{cluster_id, location, source, revision?, time?, age_s?, warning?: string, command: string} or
        {cluster_id, error: string}""",
    "API_KEY": """{id, key_name, tenant, prefix, role: readonly|readwrite|admin, state, created, allow?,
        backups: boolean, owner?: string, expires?, last_used?, revoked?}""",
    "ENTITY": """{API_KEY..., key_uuid: string, root_api_key: string, data_scope_uuid: string,
        aliases: [string], usage: USAGE}""",
    "USAGE": "{usage: {LIMIT: integer}, max_limits: {LIMIT: integer}, idempotency_s?: integer}",
    "SAMPLE": "number or {count: integer, sum: number, p50: number, p90: number, p99: number}",
    "ALARM": "{kind, node_id, name, message, action}",
    "MEMBER": """{id, name, address, version: string, role: voter|standby|spare,
        state: leader|follower|unknown, status, match_index, lag_entries, lag_ms, lag_verdict: string,
        last_contact_ms, rtt_us, copy_percent, clock_ms: integer?, chunks_missing: integer?}""",
    "SPACE": """{keys: {used: integer, free: integer}, blobs: {used: integer, free: integer},
        cache: {used: integer, free: integer}, entries: {used: integer, free: integer}}""",
    "STATUS": """{node_id, name, version: string, role, leader, leader_name, term, ready, reason,
        joining, uptime_s, members: integer, voters, healthy_voters, cluster_id, revision?,
        visible_revision, applied_index, visible_index, commit_index, last_index, state_hash,
        staleness_ms, copying, copy_percent, store: {NAME: integer},
        history: {changes: integer, bytes, max_bytes,
        max_age_s, oldest_s, changes_since?: string, blobs_since?: string},
        disk: {NAME: number}, blobs: {bytes, total_bytes: integer, backend: local|s3},
        space?: SPACE, max_value_size, max_blob_size, max_inline_blob_size,
        blobs_grace_s, last_backup?: string, last_backup_age_s?, certificate_omits_node?: boolean,
        limiting_factor, failures_tolerated, max_lag_ms,
        max_lag_entries, timestamp, verdict: healthy|degraded|unavailable,
        reasons: [{severity, kind, name, message, action}], alarms: [string],
        alarm_details: [ALARM]}""",
    "DASHBOARD": """{node: STATUS, standalone: boolean, cluster: {members: [MEMBER], ...},
        connections: {open: integer, max: integer, active: integer, idle: integer, watches: integer,
            store_readers: integer, rating: string},
        authentication: {api_keys: integer, admin: integer, readwrite: integer, readonly: integer,
            partial: boolean, sessions: integer, failures},
        transactions: {active: integer, committed: integer, aborted: integer, unknown: integer,
            locks: integer, rating: string},
        backups: {schedule: string, last_age_s?, last_bytes?, failed: integer, archive: string},
        activity?: {window_s, reads_per_s: number, writes_per_s: number, client_errors_per_s: number,
            server_errors_per_s: number, cpu_percent: number, memory_percent: number, p50_ms?: number,
            p95_ms?: number, p99_ms?: number, tenants?: [{tenant, requests_per_s: number}]},
        history?: [SECOND], copies?: [{id, history: [SECOND]}]}""",
    "SECOND": """{time_ms, reads: number, writes: number, client_errors: number,
        server_errors: number, bytes, p50_ms: number?, p99_ms: number?}""",
    "TENANT_STATUS": """{tenant, version: string, ready, space?: SPACE,
        max_value_size, max_blob_size, max_inline_blob_size,
        blobs_grace_s}""",
}
SHAPES = {name: " ".join(text.split()) for name, text in SHAPES.items()}
SCALARS = ("string", "integer", "number", "boolean")
INTEGER = {"type": "integer", "format": "int64"}


class Parser:
    def __init__(self, text):
        self.tokens = re.findall(r"\.\.\.|(?:[\w/|+-]|'[\w ]+')+|\S", text)

    def peek(self):
        return self.tokens[0] if self.tokens else "the end"

    def take(self):
        return self.tokens.pop(0) if self.tokens else "the end"

    def accept(self, token):
        return self.peek() == token and self.take()

    def expect(self, token):
        if not self.accept(token):
            raise ValueError(f'expected "{token}" but found "{self.peek()}"')

    def choice(self):
        schemas = [self.type()]
        while self.accept("or"):
            schemas.append(self.type())
        return any_of(schemas)

    def type(self):
        token = self.take()
        if token == "{":
            return self.object()
        if token == "[":
            items = self.choice()
            self.expect("]")
            return {"type": "array", "items": items}
        if token in SHAPES:
            return {"$ref": "#/components/schemas/" + token}
        if token in SCALARS:
            schema = INTEGER if token == "integer" else {"type": token}
            return {**schema, **({"nullable": True} if self.accept("?") else {})}
        if token == "any":
            return {}
        if "|" in token:
            return {"type": "string", "enum": token.replace("'", "").split("|")}
        raise ValueError(f'"{token}" is not a type')

    def object(self):
        schema = {"type": "object", "properties": {}, "required": [], "allOf": []}
        while True:
            self.member(schema)
            if self.accept("}"):
                return {k: v for k, v in schema.items() if v or k == "properties"}
            self.expect(",")

    def member(self, schema):
        name = self.take()
        if name == "...":
            schema["additionalProperties"] = True
        elif self.accept("..."):
            included = Parser(SHAPES[name]).type()
            schema["properties"].update(included["properties"])
            for part in "required", "allOf":
                schema[part] += included.get(part, [])
        elif name.isupper():
            self.expect(":")
            schema["additionalProperties"] = self.type() or True
        else:
            self.named_member(schema, name, is_required=not self.accept("?"))

    def named_member(self, schema, name, is_required):
        source = self if self.accept(":") else Parser(default_type(name))
        if not source.accept("bytes"):
            schema["properties"][name] = source.type()
            schema["required"] += [name] * is_required
            return
        schema["properties"][name] = {"type": "string"}
        schema["properties"][name + "_base64"] = {"type": "string", "format": "byte"}
        schema["allOf"] += [{"oneOf": [{"required": [name]},
                                       {"required": [name + "_base64"]}]}] * is_required


def any_of(schemas):
    return schemas[0] if len(schemas) == 1 else {"anyOf": schemas}


def default_type(name):
    if name not in TYPES and not name.endswith(UNITS):
        raise ValueError(f'"{name}" has no type; write "{name}: TYPE"')
    return TYPES.get(name, "integer")


def content(result):
    """Return {media type: {"schema": ...}}, or raise ValueError. The schema of
    a stream describes one line."""
    parser, bodies = Parser(result.split("; ")[0]), {}
    while not parser.accept("empty"):
        if "/" in parser.peek():
            kind = parser.take()
            is_text = kind.startswith("text/")
            schema = {"type": "string", **({} if is_text else {"format": "binary"})}
        elif parser.accept("lines"):
            parser.expect("of")
            kind, schema = "application/x-ndjson", parser.type()
        else:
            kind, schema = "application/json", parser.type()
        bodies.setdefault(kind, []).append(schema)
        if not parser.tokens:
            break
        parser.expect("or")
    return {kind: {"schema": any_of(schemas)} for kind, schemas in bodies.items()}


def shapes():
    """Return the schemas of components/schemas."""
    return {name: Parser(text).choice() for name, text in SHAPES.items()}
