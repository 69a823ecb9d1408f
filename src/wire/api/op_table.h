/* SPDX-License-Identifier: Apache-2.0
 *
 * The operation table: every operation of the API, declared once. Run
 * `make api-docs` after changing it.
 *
 *   OP(name, ARG(...) ARG(...), fields of struct op)
 *       Served by int handle_NAME(struct request *, const struct NAME_args *).
 *   OP_NO_ARGS(name, fields)
 *       Served by int handle_NAME(struct request *).
 *   OP_LIKE(name, base, fields)
 *       Shares the arguments and the handler of the operation `base`.
 *   SCHEMA(name, ARG(...) ARG(...))
 *       A nested JSON object, referred to as NAME_schema.
 *   ARG(name, type, flags, help, further fields of struct op_arg)
 *       ARG_AS gives the C member a name that differs from the argument's.
 *
 * op.h explains the fields. A file that includes this one first defines the
 * four row macros. Routes are searched in order, so frequent ones are first. */
// clang-format off

#define ARG(name, ...) ARG_AS(name, #name, __VA_ARGS__)
#define V1 "/db/api/v1/"

/* Flags of an operation that may create an entry, and of one that addresses an
 * entry the way the mount does. */
#define CREATES (OP_TENANT | OP_GROWS | OP_OWNER | OP_PERM | OP_IF_ABSENT)
#define ON_FILE (OP_TENANT | OP_SPACE | OP_INO | OP_PARENT)

#define KEY_ARG ARG(key, PATH, ARG_OPERAND | ARG_TARGET, "the key")
#define TTL_ARG ARG(ttl, U64, ARG_SECONDS, "seconds until the entry expires")
#define REVISION_RESULT "{revision, version}"
#define STATUS_RESULT "{status}"

/* Arguments that the request core handles for every operation that has the
 * flag in `needs`. */

SCHEMA(common,
    ARG(consistency, TEXT, 0, "linearizable (default), local or bounded:MS",
        .needs = OP_READ_OPTIONS)
    ARG(min_revision, U64, 0, "wait until this revision is readable",
        .needs = OP_READ_OPTIONS)
    ARG(point, TEXT, ARG_POINT,
        "read a past state: "
        "a revision, a time (UTC by default), a relative time such as 10m-ago, or a backup's ID or label", .needs = OP_POINT)
    ARG(rebuild, BOOL, 0,
        "read the backup that point names, even if the history covers it",
        .needs = OP_POINT)
    ARG(ino, U64, 0, "inode number that the entry must have", .needs = OP_INO)
    ARG(at, U64, 0,
        "inode number that the path is relative to; an empty path means that inode", .needs = OP_INO)
    ARG(parent, U64, 0, "inode number that its directory must have",
        .needs = OP_PARENT)
    ARG(space, ENUM, 0, "the namespace", .choices = "keys|cache|blobs|events",
        .needs = OP_SPACE)
    ARG(perm, OCTAL, 0, "permission bits", .needs = OP_PERM)
    ARG(strict_perm, BOOL, 0,
        "refuse to write to an existing entry unless it has perm and the owner that a new one would have", .needs = OP_PERM)
    ARG(uid, U64, 0, "owner", .max = UINT32_MAX - 1, .needs = OP_OWNER)
    ARG(gid, U64, 0, "group", .max = UINT32_MAX - 1, .needs = OP_OWNER)
    ARG(id, BYTES, 0, "idempotency key", .max = CMD_IDEM_MAX,
        .needs = OP_IDEMPOTENCY))

#undef SECTION
#define SECTION "Values"

OP(get,
    KEY_ARG,
    .routes = {V1 "get"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_READ, .barrier = OP_BARRIER_PATH,
    .flags = OP_TENANT | OP_IF_CHANGED | OP_POINT, .cli = "get",
    .help = "read a value",
    .result = "{data}")

OP(set,
    KEY_ARG
    ARG(value, VALUE, ARG_OPERAND | ARG_BODY, "the value")
    TTL_ARG,
    .routes = {V1 "set"}, .methods = OP_POST | OP_PUT, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = CREATES | OP_IF_MATCH, .cli = "set",
    .help = "store a value",
    .result = REVISION_RESULT)

OP(setnx,
    KEY_ARG
    ARG(value, VALUE, ARG_OPERAND | ARG_BODY, "the value")
    TTL_ARG,
    .routes = {V1 "setnx"}, .methods = OP_POST | OP_PUT, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = CREATES, .cli = "setnx", .ctl = "ctl/setnx",
    .help = "store a value unless the key exists",
    .details = "Fails with TALLY_EEXIST if the key exists.",
    .result = REVISION_RESULT)

OP(delete,
    KEY_ARG,
    .routes = {V1 "delete"}, .methods = OP_POST | OP_DELETE,
    .role = OP_READWRITE, .kind = OP_WRITE, .flags = OP_TENANT | OP_IF_MATCH,
    .cli = "delete",
    .help = "delete a value",
    .details = "Succeeds even if the key does not exist.",
    .result = REVISION_RESULT)

#define EXPECTED_ARGS \
    ARG(old_value, VALUE, ARG_OPERAND, "the expected value", .group = 1) \
    ARG(revision, U64, ARG_REQUIRED, "the expected revision", .group = 1) \
    ARG(ignore_newline, BOOL, 0, \
        "let the expected value lack the stored one's final newline", \
        .preset = "true")

OP(cas,
    KEY_ARG
    EXPECTED_ARGS
    ARG(new_value, VALUE, ARG_OPERAND, "the value to store")
    TTL_ARG,
    .routes = {V1 "cas"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_GROWS | OP_IF_MATCH, .cli = "cas",
    .ctl = "ctl/cas",
    .help = "compare and swap",
    .details = "Fails with TALLY_ECOMPARE if the entry differs, and with TALLY_ENOKEY if it does not exist. "
        "The new value keeps a newline that the comparison ignored. "
        "JSON is compared exactly by default. "
        "Without ttl, the entry's time to live is removed, or in the cache reset.",
    .result = REVISION_RESULT)

OP(cad,
    KEY_ARG
    EXPECTED_ARGS,
    .routes = {V1 "cad"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_IF_MATCH, .cli = "cad",
    .ctl = "ctl/cad",
    .help = "compare and delete",
    .details = "Fails in the same cases as cas.",
    .result = REVISION_RESULT)

OP(bump,
    KEY_ARG
    ARG(value, I64, ARG_OPERAND, "the amount to add",
        .placeholder = "N", .preset = "1")
    TTL_ARG,
    .routes = {V1 "bump"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = CREATES | OP_IF_MATCH, .cli = "bump",
    .ctl = "ctl/bump",
    .help = "add to a counter",
    .details = "A missing key counts as 0. The result is never negative. "
        "Without ttl, an existing counter keeps its expiry time.",
    .result = "{data, revision, version}")

SCHEMA(txn_compare,
    ARG(key, PATH, ARG_REQUIRED, "the key")
    ARG(value, VALUE, ARG_REQUIRED, "the expected value", .group = 1)
    ARG(revision, U64, ARG_REQUIRED, "the expected revision", .group = 1)
    ARG(version, U64, ARG_REQUIRED, "the expected version", .group = 1)
    ARG(exists, BOOL, ARG_REQUIRED, "whether the key must exist", .group = 1))

SCHEMA(txn_step,
    ARG(op, ENUM, ARG_REQUIRED, "the action",
        .choices = "set|setnx|bump|delete|get")
    ARG(key, PATH, ARG_REQUIRED, "the key")
    ARG(value, VALUE, ARG_NUMBER_OK,
        "set and setnx: the value; bump: the amount")
    ARG(ttl, U64, ARG_SECONDS,
        "set, setnx and bump: seconds until the entry expires"))

OP(txn,
    ARG(compare, LIST, 0, "the conditions", .schema = txn_compare_schema,
        .max = CMD_TXN_MAX)
    ARG(then, LIST, 0, "steps to run if all conditions hold",
        .schema = txn_step_schema, .max = CMD_TXN_MAX)
    ARG_AS(otherwise, "else", LIST, 0, "steps to run otherwise",
        .schema = txn_step_schema, .max = CMD_TXN_MAX),
    .routes = {V1 "txn", "/v1/atomic"}, .methods = OP_POST,
    .role = OP_READWRITE, .kind = OP_WRITE,
    .flags = OP_TENANT | OP_GROWS | OP_OWNER | OP_PERM, .cli = "txn",
    .ctl = "ctl/txn",
    .help = "run several operations atomically",
    .details = "If a step fails, nothing changes; a get that finds no value is not a failure. "
        "If a condition is false and there is no else branch, fails with TALLY_ECOMPARE.",
    .result = "{succeeded, revision, results: [{data?, revision, version} or "
        "{error, code}]}")

OP(iterate,
    ARG(prefix, BYTES, ARG_POSITIONAL | ARG_TARGET | ARG_PREFIX,
        "key prefix; one trailing * is dropped")
    ARG(after, BYTES, ARG_EMPTY_OK, "start after this key")
    ARG(offset, U64, 0, "keys to skip; at most 100000 with an API key")
    ARG(limit, U64, 0, "page size (default 100, capped at 10000)")
    ARG(values, BOOL, 0, "list {key, value, revision} objects"),
    .routes = {V1 "iterate/prefix"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_LIST, .barrier = OP_BARRIER_ALL,
    .flags = OP_TENANT | OP_SPACE | OP_POINT,
    .help = "list the keys that have a prefix",
    .result = "{data: [KEY], more?}")

#define PROGRESS_ARG \
    ARG(progress, U64, 0, "milliseconds between progress lines", .min = 100, \
        .max = 10000)

OP(watch,
    ARG(prefix, BYTES, ARG_POSITIONAL | ARG_TARGET | ARG_PREFIX, "key prefix")
    ARG(from, U64, 0, "start after this revision (default: now)")
    PROGRESS_ARG
    ARG(early, BOOL, 0, "report a change before its writer gets a response")
    ARG(departures, BOOL, 0, "report only removals, expiries and renames")
    ARG(ancestors, BOOL, 0, "also report the directories that lead to the prefix")
    ARG(feed, U64, 0, "a random number that names it for watch/progress",
        .min = 1),
    .routes = {V1 "watch"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_WATCH, .barrier = OP_BARRIER_ALL,
    .flags = OP_TENANT | OP_ANCESTORS | OP_SPACE, .cli = "watch",
    .help = "stream changes as they happen",
    .result = "lines of CHANGE or lines of NOTICE")

OP(watch_progress,
    ARG(feed, U64, ARG_REQUIRED, "the number that the watch was opened with"),
    .routes = {V1 "watch/progress"}, .methods = OP_POST, .role = OP_READONLY,
    .flags = OP_TENANT | OP_OWN_BUCKET,
    .help = "make a watch on this node report its progress now",
    .details = "The watch sends every change up to revision, and then a progress line.",
    .result = "{revision}")

#undef SECTION
#define SECTION "Files"

#define PATH_ARG \
    ARG(path, PATH, ARG_OPERAND | ARG_TARGET, "the entry")

#define PATH_OR_ROOT_ARG \
    ARG(path, PATH, ARG_POSITIONAL | ARG_TARGET | ARG_ROOT_OK, \
        "the entry (default: /, the root)")

#define TIME_ARGS \
    ARG(atime_ns, I64, 0, "access time, in nanoseconds since the epoch") \
    ARG(mtime_ns, I64, 0, "modification time, in the same unit") \
    ARG(ttl, U64, ARG_SECONDS, "seconds until the entry expires; 0 for never")

OP(fs_stat,
    PATH_OR_ROOT_ARG,
    .routes = {V1 "fs/stat"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_READ, .barrier = OP_BARRIER_PATH,
    .flags = ON_FILE | OP_ANCESTORS | OP_METADATA | OP_POINT,
    .help = "read the attributes of an entry",
    .result = "ATTRIBUTES")

OP(fs_read,
    PATH_OR_ROOT_ARG
    ARG(hide_private, BOOL, 0, "omit the contents of a private entry")
    ARG(with_head, BOOL, 0,
        "in a binary response, follow a list of one chunk with up to 128 KiB of its content, "
        "if the node can read that promptly"),
    .routes = {V1 "fs/read"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_READ, .barrier = OP_BARRIER_PATH,
    .flags = ON_FILE | OP_IF_CHANGED | OP_POINT,
    .help = "read the attributes and the contents of an entry",
    .details = "The contents are a value, a link target or a blob's chunk list. "
        "An entry is private if its mode, or that of a directory above it, keeps other users from reading it.",
    .result = "{attr: ATTRIBUTES, data?, private?}")

OP(fs_list,
    PATH_OR_ROOT_ARG
    ARG(after, BYTES, ARG_EMPTY_OK, "the last name of the previous page")
    ARG(limit, U64, 0, "page size (default and cap 4096)")
    ARG(values_max, U64, 0,
        "include values of up to this many bytes, and end the page at 1 MiB"),
    .routes = {V1 "fs/list"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_LIST, .barrier = OP_BARRIER_PATH,
    .flags = ON_FILE | OP_ANCESTORS | OP_POINT,
    .help = "list a directory",
    .result = "{entries: [{name: bytes, ATTRIBUTES..., data?}], more}")

OP(fs_write,
    PATH_ARG
    ARG(data, VALUE, ARG_POSITIONAL | ARG_BODY, "the bytes to write")
    ARG(mode, ENUM, 0, "how to write (default replace)",
        .choices = "replace|append|at")
    ARG(offset, U64, 0, "byte position for mode=at", .max = INT64_MAX)
    ARG(excl, BOOL, 0, "fail if the file exists")
    ARG(revision, U64, 0, "the expected revision")
    ARG(ino_seed, U64, 0,
        "random number from which a new file's inode number is derived")
    ARG(setattr, BOOL, 0,
        "atomically apply perm, uid, gid, the times and ttl, even to an existing file")
    TIME_ARGS,
    .routes = {V1 "fs/write"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = ON_FILE | CREATES | OP_IF_MATCH | OP_RAW_BODY,
    .help = "write to a file, creating it if necessary",
    .result = "ATTRIBUTES")

OP(fs_truncate,
    PATH_ARG
    ARG(size, U64, ARG_OPERAND, "the new size in bytes"),
    .routes = {V1 "fs/truncate"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = ON_FILE | OP_GROWS | OP_IF_MATCH,
    .help = "set the size of a file",
    .result = "ATTRIBUTES")

OP(fs_unlink,
    PATH_ARG,
    .routes = {V1 "fs/unlink"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = ON_FILE | OP_IF_MATCH,
    .help = "remove a file or symbolic link",
    .result = "ATTRIBUTES; the last ones, with nlink reduced by 1")

OP(fs_mkdir,
    PATH_ARG,
    .routes = {V1 "fs/mkdir"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = ON_FILE | CREATES | OP_ANCESTORS,
    .help = "create a directory, or make an implicit one explicit",
    .result = "ATTRIBUTES")

OP(fs_mknod,
    PATH_ARG
    ARG(type, ENUM, ARG_OPERAND, "the file type",
        .choices = "fifo|socket|char|block")
    ARG(rdev, U64, 0, "device number of a device node"),
    .routes = {V1 "fs/mknod"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = ON_FILE | CREATES,
    .help = "create a FIFO, socket or device node",
    .details = "Only root may create a device node.",
    .result = "ATTRIBUTES")

OP(fs_rmdir,
    PATH_ARG,
    .routes = {V1 "fs/rmdir"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = ON_FILE | OP_IF_MATCH,
    .help = "remove an empty directory",
    .result = "ATTRIBUTES")

OP(fs_rename,
    ARG(from, PATH, ARG_OPERAND | ARG_TARGET,
        "the source, to which ino refers")
    ARG(to, PATH, ARG_OPERAND, "the destination, to which parent refers")
    ARG(to_at, U64, 0, "inode number that the destination is relative to")
    ARG(from_parent, U64, 0, "inode number of the source's directory")
    ARG(noreplace, BOOL, 0, "fail if the destination exists", .group = 1)
    ARG(exchange, BOOL, 0, "swap the two entries", .group = 1),
    .routes = {V1 "fs/rename"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = ON_FILE | OP_GROWS | OP_IF_MATCH,
    .help = "rename a file or directory atomically",
    .details = "Fails with TALLY_EXDEV for more than 100000 entries.",
    .result = "ATTRIBUTES or {revision}; "
        "the latter if nothing has moved, or for a directory without a record")

OP(fs_link,
    ARG(from, PATH, ARG_OPERAND | ARG_TARGET,
        "the existing name, to which ino refers")
    ARG(to, PATH, ARG_OPERAND, "the new name, to which parent refers")
    ARG(to_at, U64, 0, "inode number that the new name is relative to"),
    .routes = {V1 "fs/link"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = ON_FILE | OP_GROWS | OP_IF_MATCH,
    .help = "give a key or blob another name (a hard link)",
    .details = "A change through one name applies to all of them. "
        "Fails with TALLY_EMLINK if the file has 128 names.",
    .result = "ATTRIBUTES")

OP(fs_symlink,
    PATH_ARG
    ARG(target, BYTES, ARG_OPERAND | ARG_BODY, "the link target", .min = 1),
    .routes = {V1 "fs/symlink"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE,
    .flags = ON_FILE | OP_GROWS | OP_OWNER | OP_IF_ABSENT | OP_RAW_BODY,
    .help = "create a symbolic link",
    .result = "ATTRIBUTES")

OP(fs_setattr,
    ARG(path, PATH, ARG_OPERAND | ARG_TARGET | ARG_ROOT_OK, "the entry, or / for the root")
    ARG(size, U64, 0, "the new size in bytes")
    TIME_ARGS,
    .routes = {V1 "fs/setattr"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE,
    .flags = ON_FILE | OP_GROWS | OP_OWNER | OP_PERM | OP_IF_MATCH |
        OP_ANCESTORS | OP_METADATA,
    .help = "change the mode, owner, times, size or TTL of an entry",
    .result = "ATTRIBUTES")

OP(fs_ttl,
    PATH_ARG
    ARG(duration, TEXT, ARG_OPERAND, "such as 90, 15m or 30d, or never"),
    .routes = {V1 "fs/ttl"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = ON_FILE | OP_GROWS | OP_IF_MATCH,
    .ctl = "ctl/ttl",
    .help = "change the time until an entry expires",
    .result = "ATTRIBUTES")

OP(fs_xattr_get,
    PATH_OR_ROOT_ARG
    ARG(name, BYTES, ARG_POSITIONAL,
        "the attribute; omit it to list the names"),
    .routes = {V1 "fs/xattr"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_READ, .barrier = OP_BARRIER_PATH,
    .flags = ON_FILE | OP_METADATA | OP_POINT,
    .help = "read extended attributes",
    .result = "application/octet-stream; the raw value, or NUL-terminated names")

#define XATTR_ARGS \
    ARG(path, PATH, ARG_OPERAND | ARG_TARGET | ARG_ROOT_OK, "the entry, or / for the root") \
    ARG(name, BYTES, ARG_OPERAND, "an attribute in the user namespace", \
        .min = 1)

OP(fs_xattr_set,
    XATTR_ARGS
    ARG(value, BYTES, ARG_POSITIONAL | ARG_BODY, "the value")
    ARG(create, BOOL, 0, "fail if the attribute exists", .group = 1)
    ARG(replace, BOOL, 0, "fail unless the attribute exists", .group = 1),
    .routes = {V1 "fs/xattr"}, .methods = OP_POST | OP_PUT,
    .role = OP_READWRITE, .kind = OP_WRITE,
    .flags = ON_FILE | OP_GROWS | OP_IF_MATCH | OP_RAW_BODY,
    .help = "set an extended attribute",
    .result = "ATTRIBUTES")

OP(fs_xattr_delete,
    XATTR_ARGS,
    .routes = {V1 "fs/xattr"}, .methods = OP_DELETE, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = ON_FILE | OP_IF_MATCH,
    .help = "remove an extended attribute",
    .result = "ATTRIBUTES")

#undef SECTION
#define SECTION "Locks"

#define COMMAND_ARG \
    ARG(command, BYTES, ARG_EMPTY_OK, \
        "name of the program, to report; its first word is stored, up to 32 bytes")

OP(fs_lock,
    ARG(path, PATH, ARG_TARGET,
        "the file; an API key needs this or at, unless it has been removed")
    ARG(session, U64, 0, "the session")
    ARG(owner, U64, 0, "the lock owner within the session")
    ARG(shared, BOOL, 0, "a shared lock instead of an exclusive one")
    ARG(posix, BOOL, 0, "an fcntl lock instead of a flock lock")
    ARG(start, U64, 0, "first byte of an fcntl lock")
    ARG(end, U64, 0, "last byte; omit both to lock the whole file")
    ARG(pid, U64, 0, "process ID to report", .max = UINT32_MAX)
    ARG(user, BYTES, ARG_EMPTY_OK, "name of its user, to report (default: the caller)")
    COMMAND_ARG
    ARG(reclaim, U64, 0,
        "an expired session that held this lock; refuse if a conflicting one was granted since", .min = 1)
    ARG(wait, U64, 0, "number of a queued request, unique in the session"),
    .routes = {V1 "fs/lock"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE,
    .flags = OP_TENANT | OP_SPACE | OP_INO | OP_METADATA,
    .help = "lock a file or a byte range by inode number",
    .details = "With wait, the request is queued unless it would deadlock.",
    .result = "{granted, session, ino: string, fence?, wait?}")

OP_LIKE(fs_unlock, fs_lock,
    .routes = {V1 "fs/lock"}, .methods = OP_DELETE, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_SPACE | OP_INO | OP_OWN_BUCKET,
    .help = "release a lock, or cancel the request numbered wait",
    .result = STATUS_RESULT)

OP_LIKE(fs_lock_test, fs_lock,
    .routes = {V1 "fs/lock"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_READ, .barrier = OP_BARRIER_LOCKS,
    .flags = OP_TENANT | OP_SPACE | OP_INO | OP_METADATA,
    .help = "find a lock that conflicts with the given one",
    .result = "{locks: [LOCK]}")

#define NEW_SESSION_ARGS \
    ARG(ttl, U64, ARG_SECONDS, \
        "lease of the new session, 1 to 300 seconds (default 15)") \
    ARG(name, BYTES, ARG_EMPTY_OK, "holder name of the new session", \
        .max = LOCK_NAME_MAX)

#define SESSION_ARG \
    ARG(session, U64, ARG_OPERAND, "the session", .min = 1)

OP(lock_open,
    NEW_SESSION_ARGS,
    .routes = {V1 "lock/open"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = OP_TENANT,
    .help = "open a lock session",
    .result = "{session}")

OP(lock_acquire,
    KEY_ARG
    ARG(shared, BOOL, 0, "a shared lock instead of an exclusive one")
    ARG(wait, BOOL, 0, "queue the request (status 202) if the lock is held")
    ARG(session, U64, 0, "the session; omit it to open a new one")
    ARG(owner, U64, 0, "the lock owner within the session")
    COMMAND_ARG
    NEW_SESSION_ARGS,
    .routes = {V1 "lock/acquire"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_PERM,
    .help = "lock a key, creating it if it is missing and fits",
    .result = "{granted, session, ino: string, fence?, wait?}")

OP(lock_renew,
    SESSION_ARG
    ARG(changes, U64, 0,
        "successful requests to lock or unlock in this session so far"),
    .routes = {V1 "lock/renew"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_OWN_BUCKET,
    .help = "renew the lease of a session",
    .result = "{held}")

OP(lock_release,
    SESSION_ARG
    ARG(key, PATH, ARG_POSITIONAL | ARG_TARGET,
        "the key; omit it to close the session")
    ARG(owner, U64, 0, "the lock owner within the session"),
    .routes = {V1 "lock/release"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_OWN_BUCKET,
    .help = "unlock a key, or close a session",
    .result = STATUS_RESULT)

OP(lock_revoke,
    KEY_ARG
    SESSION_ARG,
    .routes = {V1 "lock/revoke"}, .methods = OP_POST, .role = OP_ADMIN,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_SPACE, .for_tenants = true,
    .help = "take a lock away from its holder",
    .details = "The session, which must hold the lock, is fenced at once and cannot be renewed. "
        "All its locks are freed when the holder closes it, or when its lease of ttl seconds ends. "
        "They cannot be reclaimed.",
    .result = "{ttl}")

OP(lock_wait,
    SESSION_ARG
    ARG(seen, U64, 0, "the value of seen in the previous response")
    ARG(timeout_ms, U64, 0, "how long to wait (capped at 30000)"),
    .routes = {V1 "lock/wait"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_WATCH, .barrier = OP_BARRIER_LOCKS, .flags = OP_TENANT,
    .help = "wait until a queued request of a session is granted",
    .result = "{seen, locks: [LOCK]}")

OP(lock_show,
    KEY_ARG,
    .routes = {V1 "lock"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_READ, .barrier = OP_BARRIER_ALL, .flags = OP_TENANT | OP_SPACE,
    .help = "list the holders of a lock and its waiters, in order",
    .result = "{ino: string, locks: [LOCK]}")

OP(lock_list,
    ARG(prefix, BYTES, ARG_POSITIONAL | ARG_TARGET | ARG_PREFIX, "key prefix")
    ARG(offset, U64, 0, "locks to skip")
    ARG(limit, U64, 0, "page size (default 1000, capped at 10000)"),
    .routes = {"/v1/locks", V1 "locks"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_LIST, .barrier = OP_BARRIER_ALL,
    .flags = OP_TENANT | OP_ANCESTORS | OP_SPACE | OP_ALL_SPACES,
    .cli = "lock list",
    .help = "list the tenant's lock holders and waiters",
    .details = "Each lock also has the members ino, holder, space and key. "
        "The last two are absent if the file has been deleted. "
        "Our clients begin holder with the name of their host and a colon. "
        "key_id is the ID of the API key that opened the holder's session, if one did.",
    .result = "{locks: [LOCK], more}")

#include "wire/api/op_table_blob.h"

#undef SECTION
#define SECTION "Cache"

OP_LIKE(cache_get, get,
    .routes = {V1 "cache/get"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_READ, .barrier = OP_BARRIER_PATH, .space = TALLY_SPACE_CACHE,
    .flags = OP_TENANT | OP_IF_CHANGED,
    .help = "read a cached value",
    .result = "{data}")

OP_LIKE(cache_set, set,
    .routes = {V1 "cache/set"}, .methods = OP_POST | OP_PUT,
    .role = OP_READWRITE, .kind = OP_WRITE, .space = TALLY_SPACE_CACHE,
    .flags = CREATES | OP_IF_MATCH,
    .help = "cache a value",
    .result = REVISION_RESULT)

OP_LIKE(cache_setnx, setnx,
    .routes = {V1 "cache/setnx"}, .methods = OP_POST | OP_PUT,
    .role = OP_READWRITE, .kind = OP_WRITE, .space = TALLY_SPACE_CACHE,
    .flags = CREATES, .ctl = "ctl/cache/setnx",
    .help = "cache a value unless the key exists",
    .result = REVISION_RESULT)

OP_LIKE(cache_delete, delete,
    .routes = {V1 "cache/delete"}, .methods = OP_POST | OP_DELETE,
    .role = OP_READWRITE, .kind = OP_WRITE, .space = TALLY_SPACE_CACHE,
    .flags = OP_TENANT | OP_IF_MATCH,
    .help = "delete a cached value",
    .result = REVISION_RESULT)

OP_LIKE(cache_cas, cas,
    .routes = {V1 "cache/cas"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .space = TALLY_SPACE_CACHE,
    .flags = OP_TENANT | OP_GROWS | OP_IF_MATCH,
    .ctl = "ctl/cache/cas",
    .help = "compare and swap in the cache",
    .result = REVISION_RESULT)

OP_LIKE(cache_cad, cad,
    .routes = {V1 "cache/cad"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .space = TALLY_SPACE_CACHE,
    .flags = OP_TENANT | OP_IF_MATCH,
    .ctl = "ctl/cache/cad",
    .help = "compare and delete in the cache",
    .result = REVISION_RESULT)

OP_LIKE(cache_bump, bump,
    .routes = {V1 "cache/bump"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .space = TALLY_SPACE_CACHE,
    .flags = CREATES | OP_IF_MATCH,
    .ctl = "ctl/cache/bump",
    .help = "add to a cached counter",
    .result = "{data, revision, version}")

OP_LIKE(cache_iterate, iterate,
    .routes = {V1 "cache/iterate/prefix"}, .methods = OP_GET,
    .role = OP_READONLY, .kind = OP_LIST, .barrier = OP_BARRIER_ALL,
    .space = TALLY_SPACE_CACHE, .flags = OP_TENANT,
    .help = "list the cached keys that have a prefix",
    .result = "{data: [KEY], more?}")

#undef SECTION
#define SECTION "Events"

#define TOPIC_ARG \
    ARG(topic, PATH, ARG_OPERAND | ARG_TARGET, "the topic")

OP(publish,
    TOPIC_ARG
    ARG(data, JSON, ARG_OPERAND | ARG_BODY,
        "the event; a raw body has one event per line")
    ARG(create, BOOL, 0, "create the topic even if the body is empty")
    ARG(excl, BOOL, 0, "fail if the topic exists"),
    .routes = {V1 "events"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .space = TALLY_SPACE_EVENTS,
    .flags = OP_TENANT | OP_GROWS | OP_SPACE | OP_OWNER | OP_PERM,
    .cli = "publish",
    .help = "publish events",
    .result = "{sequence, revision}; those of the last event")

OP(events,
    ARG(topic, PATH, ARG_POSITIONAL | ARG_TARGET,
        "the topic; omit it to list topics", .group = 1)
    ARG(after, BYTES, ARG_EMPTY_OK, "list the topics after this one", .group = 1)
    ARG(from, U64, 0, "start after this sequence number")
    ARG(limit, U64, 0, "page size (default 1000 events, capped at 10000)"),
    .routes = {V1 "events"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_LIST, .barrier = OP_BARRIER_ALL, .space = TALLY_SPACE_EVENTS,
    .flags = OP_TENANT,
    .help = "read the events of a topic, or list the topics",
    .result = "{topic, oldest, newest, lost?: {sequence, oldest, error}, "
        "events: [EVENT], more} or {topics: "
        "[{topic, events, bytes, oldest, newest, emitted_at}], more, "
        "retention: {max_count: integer, max_bytes, max_age_s}}")

OP(topic_delete,
    TOPIC_ARG,
    .routes = {V1 "events"}, .methods = OP_DELETE, .role = OP_READWRITE,
    .kind = OP_WRITE, .space = TALLY_SPACE_EVENTS,
    .flags = OP_TENANT | OP_IF_MATCH, .cli = "topic delete",
    .help = "delete a topic and its events",
    .result = REVISION_RESULT)

OP(subscribe,
    TOPIC_ARG
    ARG(from, U64, 0, "start after this sequence number (default: now)")
    PROGRESS_ARG,
    .routes = {V1 "events/subscribe"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_WATCH, .barrier = OP_BARRIER_ALL, .space = TALLY_SPACE_EVENTS,
    .flags = OP_TENANT,
    .help = "stream events as they are published",
    .result = "lines of EVENT or lines of NOTICE")

OP_NO_ARGS(disconnect_local,
    .routes = {V1 "events/purge"}, .methods = OP_POST | OP_DELETE,
    .role = OP_READWRITE, .flags = OP_TENANT | OP_NO_PREFIX,
    .ctl = "ctl/topic/disconnect-local",
    .help = "disconnect the tenant's subscribers from this node",
    .result = "{success, disconnected_sessions}")

OP_NO_ARGS(disconnect_all,
    .routes = {V1 "events/shake"}, .methods = OP_POST | OP_DELETE,
    .role = OP_READWRITE, .flags = OP_TENANT | OP_NO_PREFIX,
    .cli = "topic disconnect", .ctl = "ctl/topic/disconnect",
    .help = "disconnect the tenant's subscribers from all nodes",
    .result = "{success, disconnected_sessions}")

OP(fs_topic,
    ARG(path, PATH, ARG_OPERAND | ARG_TARGET, "the topic")
    ARG(offset, U64, 0, "byte position in the topic")
    ARG(size, U64, 0, "bytes to read (capped at 1 MiB)"),
    .routes = {V1 "fs/topic"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_READ, .barrier = OP_BARRIER_ALL, .space = TALLY_SPACE_EVENTS,
    .flags = OP_TENANT | OP_SPACE | OP_METADATA,
    .help = "read a topic as a file of lines",
    .result = "application/octet-stream; "
        "binary attributes, u64 positions of the oldest byte, the end and the first byte returned, and the bytes")

#undef SECTION
#define SECTION "Bulk data"

OP(dump,
    ARG(prefix, BYTES, ARG_POSITIONAL | ARG_TARGET | ARG_PREFIX, "key prefix",
        .max = TALLY_PATH_MAX)
    ARG(only, ENUM, 0, "dump only this namespace", .choices = "keys|blobs")
    ARG(base, BOOL, 0, "describe the directory PREFIX/ for apply")
    ARG(no_values, BOOL, 0, "with base: leave the values empty"),
    .routes = {V1 "dump"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_LIST, .barrier = OP_BARRIER_ALL,
    .flags = OP_TENANT | OP_POINT | OP_SPACE | OP_ALL_SPACES, .cli = "dump",
    .is_download = true,
    .help = "print keys and blobs as JSON lines",
    .details = "Everything is from one revision. "
        "The dump is complete only if its last line has the type end.",
    .result = "lines of RECORD; see \"Dump\" in FORMAT.md")

OP(load,
    ARG(records, BYTES, ARG_BODY, "entries as in a dump, one per line",
        .max = 16 << 20),
    .routes = {V1 "load"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_GROWS | OP_SPACE | OP_RAW_BODY,
    .cli = "load",
    .help = "store a batch of entries atomically",
    .details = "A batch has at most 128 steps: "
        "two for a file or directory, three for another entry, and one for each extended attribute. "
        "Only administrators and API keys can set owners, and only the former the set-ID bits of files.",
    .result = "{revision, entries, ignored_owners}")

#include "wire/api/op_table_apply.h"
#include "wire/api/op_table_rollout.h"
#include "wire/api/op_table_history.h"
#include "wire/api/op_table_backup.h"

#undef SECTION
#define SECTION "API keys and tenants"

OP(key_create,
    ARG(key_name, BYTES, ARG_OPERAND, "a description of the key", .min = 1,
        .max = APIKEY_NAME_MAX)
    ARG(role, ENUM, 0, "the key's role (default readwrite)",
        .choices = "readonly|readwrite|admin")
    ARG(tenant, TENANT, 0, "the key's tenant")
    ARG(prefix, BYTES, 0, "restrict the key to paths with this prefix",
        .max = TALLY_PATH_MAX)
    ARG(allow, STRINGS, 0, "addresses or ranges that may use the key over TCP",
        .max = APIKEY_ALLOW_MAX - 1)
    ARG(ttl, U64, ARG_SECONDS, "seconds until the key expires",
        .max = 315360000)
    ARG(backups, BOOL, 0, "also create, list and verify backups, and download encrypted ones")
    ARG(owner, TEXT, ARG_NUMBER_OK,
        "act only as this user and group, within the file modes", .min = 1, .max = 256,
        .placeholder = "USER[:GROUP]"),
    .routes = {V1 "admin/api/create"}, .methods = OP_POST, .role = OP_ADMIN,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_GROWS, .cli = "key create",
    .ctl = "ctl/key/create", .returns_secret = true,
    .help = "create an API key",
    .details = "The key is shown only once. owner is UID[:GID] in numbers; the GID defaults to the UID. "
        "Neither owner nor backups suits the role admin, and backups needs the tenant default and no prefix.",
    .for_tenants = true,
    .result = "{key: string, id}")

OP(key_revoke,
    ARG(key, TEXT, ARG_OPERAND | ARG_SECRET, "an API key, its ID, or all",
        .aliases = "api_key"),
    .routes = {V1 "admin/api/delete"}, .methods = OP_POST | OP_DELETE,
    .role = OP_ADMIN, .kind = OP_WRITE, .cli = "key revoke",
    .ctl = "ctl/key/revoke",
    .help = "revoke an API key and its aliases",
    .details = "This is permanent. The key can be shown for another 30 days.",
    .for_tenants = true,
    .result = REVISION_RESULT)

#define API_KEY_ARG \
    ARG(key, TEXT, ARG_OPERAND | ARG_SECRET, "an API key or its ID", \
        .aliases = "api_key")

OP(key_disable,
    API_KEY_ARG,
    .routes = {V1 "admin/api/disable"}, .methods = OP_POST, .role = OP_ADMIN,
    .kind = OP_WRITE, .cli = "key disable", .ctl = "ctl/key/disable",
    .help = "refuse an API key and its aliases until it is enabled",
    .for_tenants = true,
    .result = REVISION_RESULT)

OP(key_enable,
    API_KEY_ARG,
    .routes = {V1 "admin/api/enable"}, .methods = OP_POST, .role = OP_ADMIN,
    .kind = OP_WRITE, .cli = "key enable", .ctl = "ctl/key/enable",
    .help = "accept a disabled API key again",
    .for_tenants = true,
    .result = REVISION_RESULT)

#define PAGE_ARGS \
    ARG(offset, U64, 0, "keys to skip") \
    ARG(limit, U64, 0, "page size (default and cap 10000)")

OP(key_list,
    ARG(role, ENUM, 0, "only keys with this role",
        .choices = "readonly|readwrite|admin")
    ARG(state, ENUM, 0, "only keys in this state (default: not revoked)",
        .choices = "active|disabled|revoked|all")
    PAGE_ARGS,
    .routes = {V1 "admin/api/list"}, .methods = OP_GET, .role = OP_ADMIN,
    .kind = OP_LIST, .barrier = OP_BARRIER_ALL, .cli = "key list",
    .help = "list API keys, without their secrets",
    .for_tenants = true,
    .result = "{keys: [API_KEY]}")

OP(key_show,
    ARG(api_key, TEXT, ARG_OPERAND | ARG_SECRET,
        "an API key, an alias, or the ID of either",
        .aliases = "root_api_key|alias|id"),
    .routes = {V1 "admin/insight/entity", V1 "admin/insight/entity_by_alias"},
    .methods = OP_POST, .role = OP_ADMIN, .barrier = OP_BARRIER_ALL,
    .cli = "key show", .ctl = "ctl/key/show",
    .help = "show an API key, its aliases and its tenant's usage",
    .for_tenants = true,
    .result = "{entity: ENTITY}")

OP(key_show_all,
    PAGE_ARGS,
    .routes = {V1 "admin/insight/entities"}, .methods = OP_POST,
    .role = OP_ADMIN, .kind = OP_LIST, .barrier = OP_BARRIER_ALL,
    .help = "show all API keys with their aliases and usage",
    .for_tenants = true,
    .result = "{entities: [ENTITY]}")

OP_NO_ARGS(alias_create,
    .routes = {V1 "alias/set"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_GROWS, .cli = "alias create",
    .help = "create an alias of the caller's API key",
    .details = "An alias has the rights of its key and is revoked with it. A key can have 16 aliases.",
    .result = "{alias, id}")

OP(credential,
    ARG(read_only, BOOL, 0, "omit the right to write"),
    .routes = {V1 "credential"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_TENANT,
    .help = "vouch for the user in X-Tally-Caller",
    .details = "A mount sends this for the user who opens ctl/credential. "
        "For five minutes, the result can be sent in place of the API key, and has only that user's rights. "
        "It cannot obtain another credential.",
    .result = "{credential: string}")

OP_NO_ARGS(alias_list,
    .routes = {V1 "alias/list"}, .methods = OP_GET, .role = OP_READONLY,
    .barrier = OP_BARRIER_ALL, .flags = OP_TENANT, .cli = "alias list",
    .help = "list the aliases of the caller's API key",
    .result = "{aliases: [string]}; their IDs")

OP(alias_revoke,
    ARG(alias, TEXT, ARG_OPERAND | ARG_SECRET, "the alias or its ID"),
    .routes = {V1 "alias/delete"}, .methods = OP_POST | OP_DELETE,
    .role = OP_READWRITE, .kind = OP_WRITE, .flags = OP_TENANT,
    .cli = "alias revoke",
    .help = "revoke an alias of the caller's API key",
    .result = REVISION_RESULT)

OP_NO_ARGS(limits,
    .routes = {V1 "limits"}, .methods = OP_GET, .role = OP_READONLY,
    .barrier = OP_BARRIER_ALL, .flags = OP_TENANT, .cli = "limits",
    .help = "show the tenant's usage and limits",
    .result = "USAGE")

#define ACCOUNT_ARGS \
    ARG(tenant, TENANT, 0, "the tenant", .group = 1) \
    ARG(api_key, TEXT, ARG_SECRET, \
        "select the tenant of this API key or key ID", \
        .aliases = "root_api_key|alias", .group = 1)

OP(limits_get,
    ACCOUNT_ARGS,
    .routes = {V1 "admin/limits/get"}, .methods = OP_POST, .role = OP_ADMIN,
    .barrier = OP_BARRIER_ALL, .flags = OP_TENANT,
    .help = "show the usage and limits of a tenant",
    .for_tenants = true,
    .result = "USAGE")

/* In the order of enum quota. */

SCHEMA(quota,
    ARG(bytes_on_disk, U64, 0, "bytes of keys, blobs and events")
    ARG(entries, U64, 0,
        "entries of all kinds; 0 means 16,384 and one per 64 of bytes_on_disk and bytes_in_memory")
    ARG(bytes_in_memory, U64, 0, "bytes in the cache")
    ARG(events_emitted, U64, 0, "events published in 24 hours")
    ARG(subscribers, U64, 0, "subscriptions on all nodes")
    ARG(rate_per_second_data_limit, U64, 0, "data requests per node")
    ARG(rate_per_second_event_limit, U64, 0, "event requests per node")
    ARG(churn_bytes, U64, 0,
        "bytes of blobs that were replaced, deleted or left uncommitted within blobs.grace; "
        "0 means twice bytes_on_disk plus 16 MiB"))

OP(limits_set,
    ACCOUNT_ARGS
    ARG(limits, OBJECT, ARG_REQUIRED,
        "the limits to change; 0 means unlimited", .schema = quota_schema),
    .routes = {V1 "admin/limits/set"}, .methods = OP_POST, .role = OP_ADMIN,
    .kind = OP_WRITE, .flags = OP_TENANT, .ctl = "ctl/limits",
    .help = "change a tenant's limits",
    .result = REVISION_RESULT)

#include "wire/api/op_table_tenant.h"

OP(tenant_clear,
    ARG(tenant, TENANT, ARG_OPERAND, "the tenant"),
    .routes = {V1 "admin/tenant/clear"}, .methods = OP_POST, .role = OP_ADMIN,
    .flags = OP_TENANT, .slow = true, .cli = "clear", .ctl = "ctl/tenant/clear",
    .help = "delete a tenant's keys, cache, blobs and events",
    .details = "Its API keys and limits remain. "
        "Entries are deleted in batches; repeat the request if it is interrupted.",
    .for_tenants = true,
    .result = "{deleted, revision}")

#include "wire/api/op_table_cluster.h"
#include "wire/api/op_table_upgrade.h"

#include "wire/api/op_table_secret.h"

#undef SECTION
#define SECTION "Node"

OP_NO_ARGS(health,
    .routes = {"/health", "/healthz", "/livez", "/api/health"},
    .methods = OP_GET, .role = OP_ANYONE, .flags = OP_ANY_TENANT,
    .help = "check that the process is alive",
    .result = STATUS_RESULT)

OP_NO_ARGS(ready,
    .routes = {"/readyz", "/ready", "/api/readyz"}, .methods = OP_GET,
    .role = OP_ANYONE, .flags = OP_ANY_TENANT, .cli = "health",
    .help = "check that the node is ready to serve",
    .result = "{status}; otherwise status 503 with the reason")

OP_NO_ARGS(ping,
    .routes = {V1 "ping"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_ANY_TENANT, .cli = "ping",
    .help = "check the connection and the credentials",
    .details = "entity is the client's role. "
        "confined is true for an API key that sees only its tenant, "
        "and private if this listener serves administrative operations.",
    .for_tenants = true,
    .result = "{status, entity, node-badge-id, leader, uptime, tenant, prefix, "
        "confined, private}")

OP_NO_ARGS(status,
    .routes = {"/status"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_ANY_TENANT, .cli = "status",
    .help = "show the state of the node",
    .for_tenants = true,
    .result = "STATUS or TENANT_STATUS")

#include "wire/api/op_table_ui.h"

OP_NO_ARGS(config,
    .routes = {V1 "config"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_ANY_TENANT, .cli = "config",
    .help = "show the effective configuration, with secrets masked",
    .details = "An API key needs the role admin.",
    .result = "{SETTING: {value: any, source}}")

OP(config_set,
    ARG(name, TEXT, ARG_OPERAND, "a setting that needs no restart")
    ARG(value, TEXT, ARG_OPERAND | ARG_EMPTY_OK, "its new value"),
    .routes = {V1 "admin/config"}, .methods = OP_POST, .role = OP_ADMIN,
    .ctl = "ctl/config",
    .help = "change a setting on this node until the next reload",
    .result = STATUS_RESULT)

#include "wire/api/op_table_logs.h"

OP(log_level,
    ARG(level, TEXT, ARG_OPERAND,
        "debug, info, warning, error or critical; also MODULE=LEVEL,..."),
    .routes = {V1 "admin/log-level"}, .methods = OP_POST, .role = OP_ADMIN,
    .ctl = "ctl/log-level",
    .help = "change this node's log level until the next reload",
    .result = STATUS_RESULT)

OP(rate_limit,
    ARG(category, ENUM, ARG_POSITIONAL,
        "the limit to change (default: the first four)",
        .choices = "values|cache|events|blobs|system|default")
    ARG(ops_per_sec, U64, ARG_OPERAND,
        "requests per second; 0 means unlimited")
    ARG(burst, U64, ARG_POSITIONAL, "requests allowed at once"),
    .routes = {"/admin/rate-limit"}, .methods = OP_POST, .role = OP_ADMIN,
    .ctl = "ctl/rate-limit", .cli = "rate-limit",
    .help = "limit each TCP client of this node until the next reload",
    .result = STATUS_RESULT)

OP_NO_ARGS(reload,
    .routes = {V1 "admin/reload"}, .methods = OP_POST, .role = OP_ADMIN,
    .cli = "reload", .ctl = "ctl/reload",
    .help = "reload the configuration file",
    .details = "If the file is invalid, nothing changes.",
    .result = "{changed: [string], needs_restart: [string]}")

#define WAIT_ARG ARG(wait, BOOL, 0, "respond when finished (the default)")
#define JOB_FIELDS "state: idle|running|done|failed, done, total, message"
#define SCRUB_RESULT \
    "{" JOB_FIELDS ", records, chunks, corrupt_chunks, repaired_chunks, " \
    "lost_history_chunks}"
#define COMPACT_RESULT \
    "{" JOB_FIELDS ", members: [{id, name, bytes_before?, bytes_after?, " \
    "log_bytes_before?, log_bytes_after?, error?}]}"

OP(scrub,
    WAIT_ARG,
    .routes = {V1 "admin/scrub"}, .methods = OP_POST, .role = OP_ADMIN,
    .slow = true, .cli = "scrub", .ctl = "ctl/scrub",
    .help = "verify this node's store, log and chunks now",
    .details = "Corrupt chunks are fetched from another member. "
        "A member with a corrupt store or log restarts to repair itself, which closes the connection; "
        "a single node with a corrupt store exits. "
        "It also checks that this node's backup locations hold every object that the backups and the archive need.",
    .result = SCRUB_RESULT)

OP_NO_ARGS(scrub_status,
    .routes = {V1 "admin/scrub"}, .methods = OP_GET, .role = OP_ADMIN,
    .help = "show the progress of the last requested scrub",
    .result = SCRUB_RESULT)

OP_NO_ARGS(blob_lost,
    .routes = {V1 "admin/lost-blobs"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT, .cli = "blob lost",
    .help = "list the blobs with a chunk that no reachable member has",
    .details = "Covers all tenants, and lists the first 1,000 blobs. "
        "history_chunks counts such chunks that only earlier versions have.",
    .result = "{blobs: [{tenant, key, size, lost_chunks: integer}], "
        "total, history_chunks: integer}")

OP(compact,
    WAIT_ARG,
    .routes = {V1 "admin/compact"}, .methods = OP_POST, .role = OP_ADMIN,
    .slow = true, .cli = "compact", .ctl = "ctl/compact",
    .help = "return the stores' free space to the file system",
    .details = "Members are compacted one at a time. "
        "Each needs space for a copy of its live data in the file system, outside the store, "
        "and also truncates its Raft log. "
        "Reads and writes continue meanwhile.",
    .result = COMPACT_RESULT)

OP_NO_ARGS(compact_status,
    .routes = {V1 "admin/compact"}, .methods = OP_GET, .role = OP_ADMIN,
    .help = "show the progress of the last compaction requested on this node",
    .result = COMPACT_RESULT)

#undef WAIT_ARG
#undef JOB_FIELDS
#undef SCRUB_RESULT
#undef COMPACT_RESULT

#include "wire/api/op_table_control.h"

#undef SECTION
#define SECTION "Metrics"

OP_NO_ARGS(metrics,
    .routes = {"/metrics"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_ANY_TENANT,
    .help = "export all metrics",
    .result = "text/plain; Prometheus text format")

OP_NO_ARGS(stats,
    .routes = {"/stats"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_ANY_TENANT,
    .help = "export all metrics as JSON",
    .result = "{version: string, METRIC: SAMPLE}")

OP_NO_ARGS(metrics_rates,
    .routes = {V1 "metrics/rates"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_ANY_TENANT,
    .help = "show operations per second by category",
    .result = "{CATEGORY: {1s: number, 10s: number, 60s: number}}")

OP(metrics_history,
    ARG(window, ENUM, ARG_POSITIONAL, "the period (default 1m)",
        .choices = "1m|5m|1h|30d")
    ARG(node, TEXT, 0, "with window 30d: the name or ID of the member to show"),
    .routes = {V1 "metrics/history"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_ANY_TENANT,
    .help = "show operation rates over time",
    .details = "The window 30d has hourly totals, and survives restarts. "
        "For a member that is unreachable, it is this node's last copy.",
    .result = "text/csv")

OP(metrics_ops,
    ARG(category, ENUM, ARG_OPERAND, "the category",
        .choices = "values|cache|events|subscriptions|blobs|system"),
    .routes = {V1 "metrics/ops"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_ANY_TENANT,
    .help = "count the operations of one category",
    .result = "text/plain; a number and a newline")

OP_NO_ARGS(metrics_admin,
    .routes = {V1 "admin/metrics/ops"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT,
    .help = "show current operations per second",
    .result = "{op_vs: number, op_cache: number, op_events: number, "
        "op_subscribers: number, op_blobs: number, op_system: number}")

#undef SECTION
#undef SCHEMA
#undef OP
#undef OP_NO_ARGS
#undef OP_LIKE
