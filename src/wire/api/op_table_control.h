/* SPDX-License-Identifier: Apache-2.0
 *
 * The rows of op_table.h that control and inspect one node. Only that file
 * includes this one. */
// clang-format off

#undef SECTION
#define SECTION "Node control"

OP_NO_ARGS(drain,
    .routes = {"/admin/drain"}, .methods = OP_POST, .role = OP_ADMIN,
    .slow = true, .cli = "drain", .ctl = "ctl/drain",
    .help = "take this node out of rotation",
    .details = "Until undrain or a restart, /readyz fails and the node hands leadership to another voter. "
        "It still votes and serves requests.",
    .result = "{status, is_leader, message}")

OP_NO_ARGS(undrain,
    .routes = {"/admin/undrain"}, .methods = OP_POST, .role = OP_ADMIN,
    .cli = "undrain", .ctl = "ctl/undrain",
    .help = "return a drained node to rotation",
    .result = STATUS_RESULT)

OP(shutdown,
    ARG(node, TEXT, ARG_NUMBER_OK, "refuse unless the node has this name or ID"),
    .routes = {"/admin/shutdown"}, .methods = OP_POST, .role = OP_ADMIN,
    .cli = "shutdown", .ctl = "ctl/shutdown",
    .help = "stop this node gracefully, as SIGTERM does",
    .details = "The response precedes the exit. "
        "A client that has the addresses of several nodes must name the node.",
    .result = "{status, message}")

OP_NO_ARGS(gc,
    .routes = {"/admin/gc"}, .methods = OP_POST, .role = OP_ADMIN,
    .slow = true, .cli = "gc", .ctl = "ctl/gc",
    .help = "remove this node's unused chunks and release free memory",
    .details = "Chunks that were used within blobs.grace are retained. "
        "While a node's disk for blobs is full, every node instead removes all that are not in use, "
        "which takes 12 seconds and may fail an upload or a revert.",
    .result = "{removed_chunks, removed_bytes, retained_chunks, message}")

OP(log_truncate,
    ARG(force, BOOL, 0, "also discard entries that another member needs"),
    .routes = {"/admin/wal/truncate"}, .methods = OP_POST, .role = OP_ADMIN,
    .slow = true, .ctl = "ctl/log-truncate",
    .help = "take a snapshot and truncate this node's Raft log",
    .details = "Fails with TALLY_EMEMBER if a member that lags or is unreachable would then need a snapshot transfer. "
        "The last 64 entries are always retained.",
    .result = "{first_index, last_index, message}")

#define SERVICE_ARG(flags) \
    ARG(service, ENUM, flags, "the external service", .choices = "s3|tracing")
#define BREAKERS_RESULT \
    "{breakers: [{service, state: closed|open|half_open|tripped, " \
    "consecutive_failures, successes, failures, refusals}]}"

OP(breaker_status,
    SERVICE_ARG(ARG_POSITIONAL),
    .routes = {"/admin/circuit-breaker/status"}, .methods = OP_GET,
    .role = OP_ADMIN, .flags = OP_ANY_TENANT, .cli = "breaker",
    .help = "show this node's circuit breakers",
    .result = BREAKERS_RESULT)

OP(breaker_trip,
    SERVICE_ARG(ARG_OPERAND),
    .routes = {"/admin/circuit-breaker/trip"}, .methods = OP_POST,
    .role = OP_ADMIN, .ctl = "ctl/breaker/trip",
    .help = "stop this node's requests to an external service",
    .details = "Until a reset or a restart, backups and archiving to S3 fail, or spans are dropped.",
    .result = BREAKERS_RESULT)

OP(breaker_reset,
    SERVICE_ARG(ARG_OPERAND),
    .routes = {"/admin/circuit-breaker/reset"}, .methods = OP_POST,
    .role = OP_ADMIN, .ctl = "ctl/breaker/reset",
    .help = "resume this node's requests to an external service",
    .result = BREAKERS_RESULT)

#undef SERVICE_ARG
#undef BREAKERS_RESULT

OP_NO_ARGS(debug_threads,
    .routes = {"/debug/threads"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT,
    .help = "list the daemon's threads",
    .result = "{threads: [{tid, name, state, cpu_ms, wait_channel}]}")

OP_NO_ARGS(debug_memory,
    .routes = {"/debug/memory"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT,
    .help = "show the daemon's memory usage",
    .result = "{resident_bytes, peak_resident_bytes, anonymous_bytes, "
        "file_bytes, swap_bytes, heap_used_bytes, heap_free_bytes, "
        "store_map_bytes, apply_queue_bytes}")

OP(debug_connections,
    ARG(after, U64, 0, "continue after this connection ID")
    ARG(limit, U64, 0, "the most connections to list (default 1000)",
        .min = 1, .max = 10000),
    .routes = {"/debug/connections"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT, .cli = "debug",
    .help = "list this node's client connections",
    .result = "{total, connections: [{id: integer, listener, client, state, "
        "age_ms, requests, operation, key_id, queued_bytes}], more}")

OP(disconnect,
    ARG(connection, U64, ARG_OPERAND, "the ID of a client connection", .min = 1),
    .routes = {"/debug/connections/close"}, .methods = OP_POST,
    .role = OP_ADMIN, .cli = "disconnect", .ctl = "ctl/disconnect",
    .help = "close a client connection",
    .details = "A write in progress may still be applied, and the client may connect again.",
    .result = STATUS_RESULT)

OP_NO_ARGS(key_usage,
    .routes = {"/admin/usage"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT,
    .help = "show this node's requests by API key",
    .details = "Counts begin when the node starts. Requests with an alias count for its API key. "
        "Storage is accounted by tenant; see limits.",
    .result = "{keys: [{id, tenant, requests, writes, events, errors, "
        "received_bytes, subscriptions}]}")
