/* SPDX-License-Identifier: Apache-2.0
 *
 * The rows of op_table.h for upgrades. Only that file includes this one. */
// clang-format off

OP_NO_ARGS(upgrade_status,
    .routes = {V1 "admin/upgrade"}, .methods = OP_GET, .role = OP_ADMIN,
    .barrier = OP_BARRIER_ALL, .flags = OP_ANY_TENANT, .cli = "upgrade",
    .help = "show the log format and the release of each member",
    .details = "format_max is the newest format that a member supports, or 0 if that is unknown.",
    .result = "{state: finalized|incomplete|ready, format, members: [{id, "
        "name, version: string, status, format_max}], message}")

OP_NO_ARGS(upgrade_finalize,
    .routes = {V1 "admin/upgrade/finalize"}, .methods = OP_POST,
    .role = OP_ADMIN, .barrier = OP_BARRIER_ALL,
    .ctl = "ctl/finalize-upgrade",
    .help = "switch to the newest log format, which ends rollbacks",
    .details = "Fails with TALLY_EPRECOND unless every member is reachable and supports that format. "
        "Earlier releases then refuse the data directories.",
    .result = "{status, format, message}")
