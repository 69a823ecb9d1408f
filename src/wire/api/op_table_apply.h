/* SPDX-License-Identifier: Apache-2.0
 *
 * The operation behind `tally apply`; part of op_table.h. */
// clang-format off

OP(apply,
    ARG(prefix, BYTES, ARG_REQUIRED | ARG_TARGET,
        "the directory, with a final slash", .min = 1,
        .max = TALLY_PATH_MAX + 1)
    ARG(records, BYTES, ARG_BODY,
        "entries and removals, one per line, in ascending order", .max = 16 << 20)
    ARG(expect, TEXT, 0, "the digest that dump has reported with base; required to commit", .max = 64)
    ARG(step, ENUM, 0, "commit (default), stage the records for a later commit, discard those, "
        "or commit removals without expect",
        .choices = "commit|stage|discard|remove")
    ARG(stage, TEXT, 0, "a unique name for the staged records", .min = 1,
        .max = 64)
    ARG(parts, U64, 0, "the number of requests that have staged records",
        .max = UINT32_MAX)
    ARG(first_batch, U64, 0, "for remove, the revision of the first removal of the same work, "
        "with which this one forms an edit", .min = 1, .max = INT64_MAX)
    ARG(dry_run, BOOL, 0, "only report whether a commit would be refused")
    ARG(history_bytes, U64, 0, "for a dry run, what earlier commits of the same work add to the history",
        .max = INT64_MAX),
    .routes = {V1 "apply"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_GROWS | OP_SPACE | OP_RAW_BODY,
    .cli = "apply",
    .help = "change a directory in one revision, unless it has changed",
    .details = "A request holds up to 1 MiB of entries, or one entry, and up to 128 blobs. "
        "Stage any more first. "
        "Staged records are invisible, and expire 15 minutes after the last request. "
        "A dry run takes all records in one request, and needs no chunks.",
    .result = "{added?: integer, changed?: integer, removed?: integer, "
        "expired?: integer, skipped?: integer, revision?, undo?: bytes, "
        "refusal?: bytes, pause_warning?: string, undo_warning?: bytes, "
        "history_bytes?: integer, retained?: boolean}; "
        "a dry run adds its own history_bytes to the argument, and retained says whether the history and the disk can hold that sum")
