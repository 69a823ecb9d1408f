/* SPDX-License-Identifier: Apache-2.0
 *
 * The rows of op_table.h for the history. Only that file includes this one. */
// clang-format off

#undef SECTION
#define SECTION "History"

/* --- Finding changes */

#define CURSOR_ARGS \
    ARG(cursor, TEXT, ARG_EMPTY_OK, "the cursor of the previous page", .max = 1024) \
    ARG(limit, U64, 0, "page size (default 1000, capped at 10000)")
#define GAPS_RESULT "gaps: [{path, until_revision?}]"

OP(history,
    ARG(key, BYTES, ARG_POSITIONAL | ARG_TARGET | ARG_ROOT_OK,
        "a key, blob or directory (default: all)", .aliases = "path",
        .placeholder = "PATH")
    ARG(since, TEXT, ARG_POINT,
        "only changes after this point, or in this time (2h)", .group = 1,
        .placeholder = "POINT")
    ARG(until, TEXT, ARG_POINT, "only changes up to and including this point",
        .placeholder = "POINT")
    ARG(author, BYTES, 0,
        "only changes by PERSON@HOST[/USER], [user:|key:]NAME, or expiry",
        .min = 1, .max = 1024)
    ARG(patch, BOOL, 0, "show each change as a unified diff")
    ARG(hide_private, BOOL, 0, "mark the patches of private entries, and omit their text")
    ARG(all, BOOL, 0, "list every revision and path instead of edits")
    ARG(brief, BOOL, 0, "leave the changes of each edit empty; "
        "with all, give the next paths with the same op, space and kind as also")
    ARG(min_start, U64, 0,
        "only the edits that start at this revision or later; unlike after, it cuts none", .max = INT64_MAX)
    ARG(max_start, U64, 0,
        "only the edits that start at this revision or earlier; unlike until, it cuts none")
    ARG(blob, BOOL, 0, "only blobs, or if false, only keys")
    ARG(after, U64, 0, "only changes after this revision", .max = INT64_MAX,
        .group = 1)
    CURSOR_ARGS,
    .routes = {V1 "history"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_LIST, .barrier = OP_BARRIER_ALL,
    .flags = OP_TENANT | OP_ANCESTORS | OP_SPACE | OP_ALL_SPACES,
    .slow = true, .cli = "history", .ctl = "ctl/history",
    .help = "list the edits of keys and blobs, oldest first",
    .details = "An edit is a burst of changes by one author, such as a save in an editor. "
        "It is listed with its revisions, its time, its author and its net effect. "
        "Only entries that the caller may read are listed.",
    .result = "{truncated, since_revision, until_revision, oldest_revision, "
        "oldest_time: string, " GAPS_RESULT ", versions: [{revision, time, op: "
        "put|append|delete|expire|mkdir|rmdir|rename|attr|edit, author: "
        "string, uid?, key_id?, name?: "
        "bytes, node?: string, claimed_uid?: integer, claimed_user?: "
        "bytes, sudo_user?: bytes, space, path, kind, from?: bytes, entries?, cause?: string, patch?: "
        "bytes, private?, inherited?: boolean, revisions?: string, first_revision?, total?: "
        "integer, partial?: boolean, patches_omitted?: boolean, also?: "
        "[string], changes?: [{op: string, space, path, kind, from?: "
        "bytes, entries?, patch?: bytes, private?}]}], cursor?: string, more}; "
        "an edit has revisions, which revert takes, "
        "and the first of its total changes, which is a lower bound if partial is true; "
        "while more is true, repeat the request with the cursor, and with until set to until_revision")

OP(diff,
    ARG(from, TEXT, ARG_OPERAND | ARG_POINT,
        "a revision, a time (2026-01-31 14:30 or 10m-ago) or a backup",
        .placeholder = "POINT")
    ARG(to, TEXT, ARG_POSITIONAL | ARG_POINT,
        "the point to compare it with (default: now)", .placeholder = "POINT")
    ARG(path, BYTES, ARG_POSITIONAL | ARG_TARGET,
        "a key, blob or directory (default: all)")
    ARG(name_status, BOOL, 0,
        "only list the added, deleted and modified paths")
    ARG(hide_private, BOOL, 0, "mark the patches of private entries, and omit their text")
    CURSOR_ARGS,
    .routes = {V1 "diff"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_LIST, .barrier = OP_BARRIER_ALL,
    .flags = OP_TENANT | OP_ANCESTORS | OP_SPACE | OP_ALL_SPACES,
    .slow = true, .cli = "diff", .ctl = "ctl/diff",
    .help = "show how keys and blobs differ between two points",
    .details = "Compares the type, contents, mode, owner, expiry and extended attributes of the entries that the caller may read.",
    .result = "{from: string, to: string, exists: boolean, " GAPS_RESULT
        ", changes: [{space, path, kind, change: added|deleted|modified, patch?: "
        "bytes, private?}], cursor?: string, warning?: string, more}; "
        "while more is true, repeat the request with from, to and cursor from the response")

/* --- Undoing changes */

/* The members that the results of restore and revert share. */
#define UNDO_RESULT \
    "dry_run, added, changed, removed, expired, skipped: integer, " \
    "revision?, undo?: bytes, truncated?, changes?: [{op: string, tenant, " \
    "space, type, key}], conflicts?: [{op: string, tenant, space, type, " \
    "reason, message, key}], gaps?: [{tenant, key}], refusal?: string, " \
    "pause_warning?: string"

OP(revert,
    ARG(revisions, STRINGS, ARG_POSITIONAL | ARG_NUMBER_OK,
        "revisions or ranges of them, such as 4710 or 4710-4720", .aliases = "revision",
        .placeholder = "REVISION...", .max = 8192)
    ARG(path, BYTES, ARG_POSITIONAL | ARG_TARGET,
        "only the changes of this entry and below it", .aliases = "key|prefix",
        .max = TALLY_PATH_MAX + 1)
    ARG(since, TEXT, ARG_POINT | ARG_NUMBER_OK,
        "only the changes after this point, or within this duration", .placeholder = "POINT")
    ARG(until, TEXT, ARG_POINT | ARG_NUMBER_OK,
        "only the changes up to this point", .placeholder = "POINT")
    ARG(author, TEXT, 0, "only the changes by this user or API key",
        .min = 1, .max = 1024)
    ARG(exact, BOOL, 0, "take the revisions as they are, not as edits")
    ARG(all_tenants, BOOL, 0, "select in every tenant (administrators only)")
    ARG(force, BOOL, 0, "overwrite entries that were changed later",
        .group = 1)
    ARG(skip_conflicts, BOOL, 0, "leave entries that have a conflict",
        .group = 1)
    ARG(dry_run, BOOL, 0, "only list what would change")
    ARG(yes, BOOL, 0, "apply the changes instead of listing them"),
    .routes = {V1 "revert"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .barrier = OP_BARRIER_LOCKS,
    .flags = OP_TENANT | OP_ANCESTORS | OP_METADATA | OP_SPACE | OP_ALL_SPACES,
    .slow = true, .cli = "revert", .ctl = "ctl/revert",
    .help = "undo the selected changes",
    .details = "Returns each key or blob to its state before the first selected change, under one revision. "
        "More than 10,000 entries or 32 MiB change in batches, whose number the preview has. "
        "These leave alone what others change meanwhile, and the same request continues them after an interruption. "
        "A path alone selects the latest edit there, "
        "if it followed ten quiet seconds or replaced the path as a whole. "
        "A range from history selects that edit; any other needs exact or author. "
        "Without yes, it only lists the changes. "
        "An entry that was changed again later is a conflict, which refuses the revert. "
        "A word that is a number or a range is a revision; write 4710/ for a path of that name.",
    .result = "{since_revision?, until_revision?, edits?: [string], "
        "command?: bytes, batches?: integer, first_revision?, resumed_revision?, warning?: string, "
        "recent?: {since_revision, until_revision, command?: bytes}, "
        UNDO_RESULT
        "}; only a preview has changes, refusal and the command that confirms it; "
        "if the latest edit is refused, recent bounds the edits to choose from, "
        "and its command lacks --since and --yes; "
        "batches take the revisions from first_revision to revision, and resumed_revision is the first of those that are continued")

#define PROGRESS_RESULT \
    "{step, unit, done, total}; total is 0 if it is unknown, and step is empty if nothing is running"

OP_NO_ARGS(revert_status,
    .routes = {V1 "revert"}, .methods = OP_GET, .role = OP_READWRITE,
    .flags = OP_TENANT,
    .help = "show the progress of the caller's reverts on this node",
    .result = PROGRESS_RESULT)

/* --- Limits, exclusions and purging */

OP_NO_ARGS(history_status,
    .routes = {V1 "history/status"}, .methods = OP_GET, .role = OP_READONLY,
    .barrier = OP_BARRIER_ALL, .flags = OP_TENANT, .cli = "history status",
    .ctl = "ctl/history-status",
    .help = "show how far back the tenant's history reaches",
    .details = "limited_by is what last moved its beginning. "
        "While the byte budget makes the history shorter than its age limit, "
        "changes_since or blobs_since is the time after which it has all changes, "
        "or all earlier contents of blobs. "
        "Only the cluster's administrator sees the totals.",
    .result = "{enabled: boolean, first_revision, first_time: string, "
        "revision, changes: integer, bytes, chunk_bytes, limited_by: "
        "start|age|bytes|off, max_age_s, max_bytes, "
        "changes_since?: string, blobs_since?: string, "
        "omitted_revision?, gaps: [{path, excluded: "
        "boolean, first_revision?}], total?: {changes: integer, bytes, "
        "chunk_bytes, removed, oldest_time?: string}}")

#define DESTROY_ARG ARG(yes, BOOL, 0, "confirm that history is to be destroyed")

OP(history_limits,
    ARG(age, TEXT, ARG_NUMBER_OK, "how long to retain changes, or off",
        .placeholder = "DURATION")
    ARG(bytes, TEXT, ARG_NUMBER_OK,
        "the budget of all tenants, such as 1G, or off", .placeholder = "SIZE")
    DESTROY_ARG,
    .routes = {V1 "history/limits"}, .methods = OP_POST, .role = OP_ADMIN,
    .barrier = OP_BARRIER_ALL, .cli = "history limits",
    .ctl = "ctl/history-limits",
    .help = "show or change the limits of the cluster's history",
    .details = "If either limit is 0 or off, nothing is retained. "
        "A change that would destroy history is only previewed, unless it is confirmed.",
    .result = "{dry_run, max_age_s, max_bytes, message}")

#define GAP_PATH_ARG \
    ARG(path, BYTES, ARG_OPERAND, \
        "the keys and blobs at or below this path; / means all", .aliases = "key", .min = 1, .max = TALLY_PATH_MAX + 1)
#define GAP_OP(name) \
    .routes = {V1 "history/" name}, .methods = OP_POST, .role = OP_ADMIN, \
    .barrier = OP_BARRIER_ALL, .flags = OP_TENANT | OP_ALL_SPACES, \
    .for_tenants = true, \
    .slow = true, .cli = "history " name, .ctl = "ctl/history-" name, \
    .result = "{dry_run, changes: integer, more, revision, current: [{path}], " \
        "message: bytes}; more means that changes is a lower bound, and current has paths that still exist"

OP(history_exclude,
    GAP_PATH_ARG
    DESTROY_ARG,
    GAP_OP("exclude"),
    .help = "stop retaining the history of a path",
    .details = "Also removes its existing history. "
        "If it has any, the request is only previewed, unless it is confirmed.")

OP(history_include,
    GAP_PATH_ARG,
    GAP_OP("include"),
    .help = "retain the history of an excluded path from now on")

OP(history_purge,
    GAP_PATH_ARG
    DESTROY_ARG,
    GAP_OP("purge"),
    .help = "remove the earlier versions of a path permanently",
    .details = "Includes their contents under earlier and later names. "
        "Current values remain, and so do the copies in backups and the archive. "
        "The request is only previewed, unless it is confirmed.")

#undef GAP_OP
#undef GAP_PATH_ARG
#undef DESTROY_ARG
