/* SPDX-License-Identifier: Apache-2.0
 *
 * The rows of op_table.h for the members and the leader. Only that file
 * includes this one. */
// clang-format off

#undef SECTION
#define SECTION "Cluster"

OP_NO_ARGS(cluster,
    .routes = {"/cluster", V1 "member"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_ANY_TENANT, .cli = "cluster",
    .help = "list the members and their state",
    .result = "{cluster_id, leader, leader_name, term, self, max_lag_ms, "
        "max_lag_entries, failures_tolerated, expected_voters: integer, "
        "members: [MEMBER], alarms: [string], alarm_details: [ALARM]}")

OP(member,
    ARG(verb, ENUM, ARG_OPERAND, "the change",
        .choices = "add|promote|demote|remove")
    ARG(id, TEXT, ARG_OPERAND | ARG_NUMBER_OK, "the ID or name of the node")
    ARG(address, TEXT, ARG_POSITIONAL, "HOST:PORT of the node to add",
        .max = MSG_ADDRESS_MAX)
    ARG(force, BOOL, 0, "skip the safety checks"),
    .routes = {V1 "member"}, .methods = OP_POST, .role = OP_ADMIN,
    .cli = "member", .ctl = "ctl/member",
    .help = "add, promote, demote or remove a member",
    .details = "A node is added as a spare and promoted to standby, then to voter. "
        "An unsafe change fails with TALLY_EMEMBER.",
    .result = "{status, message}")

OP(member_expect,
    ARG(voters, U64, ARG_POSITIONAL, "by default, as many as there are now",
        .min = 1, .max = MSG_MEMBERS_MAX),
    .routes = {V1 "member/expect"}, .methods = OP_POST, .role = OP_ADMIN,
    .cli = "member expect", .ctl = "ctl/expect-voters",
    .help = "set how many voters the cluster should have",
    .details = "The status warns while there are fewer. "
        "The number 2 means two nodes that hold the data: two voters, or a voter and a standby. "
        "The number rises by itself as the cluster grows, and survives a restore.",
    .result = "{status, voters, message}")

OP(join,
    ARG_AS(id, "followerId", U64, ARG_OPERAND, "the node ID", .min = 1)
    ARG_AS(address, "followerAddr", TEXT, ARG_OPERAND, "its HOST:PORT",
        .min = 1, .max = MSG_ADDRESS_MAX),
    .routes = {V1 "join"}, .methods = OP_GET, .role = OP_ADMIN,
    .help = "add a node as a spare",
    .result = "empty; a refusal has status 500")

OP_NO_ARGS(leader_show,
    .routes = {V1 "leader"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_ANY_TENANT,
    .help = "show the leader's ID, address and name",
    .result = "{leader, term, self, address, name}")

OP(leader_transfer,
    ARG(transfer, TEXT, ARG_OPERAND | ARG_NUMBER_OK,
        "the ID or name of a node, or 0 for the most up-to-date voter",
        .placeholder = "ID", .preset = "0"),
    .routes = {V1 "leader"}, .methods = OP_POST, .role = OP_ADMIN,
    .cli = "leader transfer", .ctl = "ctl/leader",
    .help = "transfer leadership to another voter",
    .result = "{status, message}")
