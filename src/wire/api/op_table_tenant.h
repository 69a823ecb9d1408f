/* SPDX-License-Identifier: Apache-2.0
 *
 * The rows of op_table.h for the life cycle of tenants. Only that file includes
 * this one. */
// clang-format off

OP(tenant_create,
    ARG(tenant, TENANT, ARG_OPERAND,
        "up to 64 letters, digits, dots, hyphens and underscores", .aliases = "name", .placeholder = "NAME"),
    .routes = {V1 "admin/tenant/create"}, .methods = OP_POST, .role = OP_ADMIN,
    .kind = OP_WRITE, .flags = OP_GROWS,
    .cli = "tenant create", .ctl = "ctl/tenant/create",
    .help = "create an empty tenant",
    .details = "Fails with TALLY_EEXIST if the name is in use. "
        "Requests for a tenant that has not been created fail with TALLY_ENOTENANT.",
    .result = "{tenant, revision}")

OP_NO_ARGS(tenant_list,
    .routes = {V1 "admin/tenant/list"}, .methods = OP_GET | OP_POST,
    .role = OP_ADMIN, .barrier = OP_BARRIER_ALL, .cli = "tenant list",
    .ctl = "ctl/tenant/list",
    .help = "list the tenants with their state and size",
    .result = "{tenants: [{name, state: string, entries, bytes, "
        "created?: string}]}; state is active or deleting")

OP(tenant_delete,
    ARG(tenant, TENANT, ARG_OPERAND, "the tenant", .aliases = "name",
        .placeholder = "NAME")
    ARG(yes, BOOL, 0, "confirm that the tenant is to be destroyed"),
    .routes = {V1 "admin/tenant/delete"}, .methods = OP_POST, .role = OP_ADMIN,
    .barrier = OP_BARRIER_ALL, .slow = true,
    .cli = "tenant delete", .ctl = "ctl/tenant/delete",
    .help = "delete a tenant with its data, history and API keys",
    .details = "The request is only previewed, unless it is confirmed. "
        "Access then ends at once, and the response follows when the name is free. "
        "The cluster finishes a deletion whose request is interrupted. "
        "Backups and the archive retain their copies.",
    .result = "{dry_run, tenant, entries, bytes, changes: integer, "
        "api_keys: integer, revision, message}; changes are those in its history")
