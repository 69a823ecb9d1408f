/* SPDX-License-Identifier: Apache-2.0
 *
 * The rows of op_table.h for mirrors and rollouts. Only that file includes this
 * one.
 */
// clang-format off

#undef SECTION
#define SECTION "Mirrors"

#define MIRRORED_ARG \
    ARG(prefix, BYTES, ARG_POSITIONAL | ARG_TARGET | ARG_PREFIX, \
        "the mirrored directory", .max = TALLY_PATH_MAX)

OP(dump_missing,
    MIRRORED_ARG
    ARG(have, BYTES, ARG_BODY, "digests of 32 bytes each, in ascending order",
        .max = 2 << 20, .group = 1)
    ARG(outline, BOOL, 0, "omit the contents of all files", .group = 1),
    .routes = {V1 "dump/missing"}, .methods = OP_POST, .role = OP_READONLY,
    .kind = OP_LIST, .barrier = OP_BARRIER_ALL,
    .flags = OP_TENANT | OP_SPACE | OP_POINT, .is_download = true,
    .help = "dump one namespace without the contents that the client has",
    .details = "A file whose digest is listed has the member digest instead of its contents. "
        "The header names the cluster and the tenant.",
    .result = "lines of RECORD; see \"Dump\" in FORMAT.md")

OP(rollout,
    MIRRORED_ARG,
    .routes = {V1 "rollout"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_LIST, .barrier = OP_BARRIER_ALL, .flags = OP_TENANT | OP_SPACE,
    .help = "show which version each mirror of a directory has",
    .result = "{paused: boolean, halts: [{version: string, time: string, "
        "host: string, error: string}], hosts: [{host: string, "
        "directory: string, reporter: string, state: string, stale: boolean, "
        "stopped: boolean, canary: boolean, version?: string, "
        "candidate?: string, error?: string, "
        "age_seconds: integer, version_age_seconds: integer}]}")

OP(rollout_report,
    MIRRORED_ARG
    ARG(host, TEXT, ARG_REQUIRED, "the mirror's host", .min = 1,
        .max = ROLLOUT_NAME_MAX)
    ARG(directory, BYTES, ARG_REQUIRED, "its directory there",
        .max = ROLLOUT_TEXT_MAX)
    ARG(state, ENUM, 0, "waiting requests a turn, and trying renews it",
        .choices = ROLLOUT_STATES)
    ARG(stopped, BOOL, 0, "this is the last report")
    ARG(version, TEXT, ARG_EMPTY_OK, "the installed version, in hexadecimal")
    ARG(good_at, U64, 0, "a revision with that version, if it works there")
    ARG(canary, BOOL, 0, "the other mirrors wait for this one")
    ARG(candidate, TEXT, ARG_EMPTY_OK, "the version that the state concerns")
    ARG(error, BYTES, ARG_EMPTY_OK, "why the mirror is not up to date",
        .max = ROLLOUT_TEXT_MAX)
    ARG(limit, U64, 0, "concurrent turns; without it, no turn is taken",
        .max = ROLLOUT_TURNS_MAX)
    ARG(instance, U64, 0, "distinguishes hosts that have the same name",
        .max = UINT32_MAX)
    ARG(lease, U64, ARG_SECONDS, "of the turn, in seconds (default 15)",
        .min = 1, .max = 300),
    .routes = {V1 "rollout/report"}, .methods = OP_POST, .role = OP_READONLY,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_SPACE | OP_OWN_BUCKET,
    .help = "report the state of a mirror",
    .details = "This needs only the right to read the prefix, "
        "but a user's credential cannot give limit or canary, and its good_at does not count. "
        "The verdict is none, proceed, wait, canary, paused or halted. "
        "The value of resumed increases whenever the rollout is resumed. "
        "During a halt, a mirror without a version may install the one named by good, "
        "which the prefix had at the revision good_at.",
    .result = "{verdict: string, interval_ms: integer, resumed: integer, "
        "good?: string, good_at?: integer}")

OP(rollout_control,
    ARG(verb, ENUM, ARG_OPERAND, "what to do", .choices = "pause|resume|forget")
    MIRRORED_ARG,
    .routes = {V1 "rollout/control"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .flags = OP_TENANT | OP_SPACE,
    .help = "pause or resume a rollout, or forget its absent mirrors",
    .result = "{forgotten: integer}")

#undef MIRRORED_ARG
