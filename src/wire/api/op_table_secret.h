/* SPDX-License-Identifier: Apache-2.0
 *
 * The row of op_table.h for the cluster secret. Only that file includes this
 * one. */
// clang-format off

OP(rotate_secret,
    ARG(secret, TEXT, ARG_SECRET,
        "the new secret, of 32 to 1024 characters (default: a random one)")
    ARG(emergency, BOOL, 0, "also revoke all API keys, and lock out removed and unreachable members"),
    .routes = {V1 "admin/rotate-secret"}, .methods = OP_POST, .role = OP_ADMIN,
    .barrier = OP_BARRIER_LOCKS, .slow = true,
    .cli = "rotate-secret", .ctl = "ctl/rotate-secret",
    .help = "replace the cluster secret on all members, without a restart",
    .details = "Each member writes the new secret to DATA_DIR/secret. "
        "The previous one is accepted until every member has the new one, "
        "or in an emergency for five seconds at most.",
    .result = "{complete: boolean, missing: [string], message}; missing names the members that do not have the new secret")
