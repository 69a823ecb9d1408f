/* SPDX-License-Identifier: Apache-2.0
 *
 * The row of op_table.h for reading the logs. Only that file includes
 * this one. */
// clang-format off

OP(logs,
    ARG(name, ENUM, ARG_OPERAND, "the log", .placeholder = "LOG",
        .choices = "server|access|slow|security|audit", .preset = "server")
    ARG(lines, U64, 0, "number of most recent lines (default 100)",
        .group = 1, .max = 10000)
    ARG(from, U64, 0, "position to continue from; 0 means the oldest line",
        .group = 1)
    ARG(level, TEXT, 0, "omit lines below this level", .group = 2)
    ARG(size, U64, 0, "with from: return this many bytes, even part of a line",
        .group = 2, .max = 1 << 20),
    .routes = {V1 "logs/{name}", "/v1/logs/{name}"}, .methods = OP_GET,
    .role = OP_ADMIN, .cli = "logs",
    .help = "show a log of this node",
    .details = "To follow a log, pass the response header X-Tally-Log-End as from in the next request. "
        "If X-Tally-Log-Start then differs from it, the node has restarted or has discarded the lines in between.",
    .result = "lines of {timestamp, ...}")
