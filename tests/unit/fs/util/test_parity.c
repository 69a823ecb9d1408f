// SPDX-License-Identifier: Apache-2.0
/* Every operation of the HTTP API is available in the CLI and in the mount.
 *
 * In the CLI, an operation needs a command. In the mount, it needs a control
 * file or a file that shows its route. NAME_status counts as part of NAME. Any
 * other operation must be in one of the tables below. */
#include <config.h>

#include "lib/run.h"

#include <string.h>

#include "cli/cli.h"
#include "fs/util/tree.h"

struct row {
	const char *ops; /* "a|b" */
	const char *text;
};

// clang-format off
/* Operations that a command sends, or whose result it provides. */
static const struct row cli_indirect[] = {
    {"fs_list|blob_iterate|cache_iterate", "list"},
    {"fs_unlink|blob_delete|cache_delete", "delete"},
    {"lock_acquire|lock_renew|lock_release|lock_wait", "lock"},
    {"lock_show", "lock list"},
    {"blob_set|blob_chunk_set|blob_patch|blob_retain|blob_commit|cache_set", "set"},
    {"blob_get|blob_chunk_get|blob_download|cache_get", "get"},
    {"cache_setnx", "setnx"},
    {"cache_cas", "cas"},
    {"cache_cad", "cad"},
    {"cache_bump", "bump"},
    {"fs_ttl", "ttl"},
    {"fs_topic|subscribe", "events"},
    {"disconnect_local", "topic disconnect"},
    {"backup_status", "backup create"},
    {"restore|restore_upload", "restore"},
    {"archive_ranges", "backup list"},
    {"archive_status", "backup status"},
    {"leader_show", "cluster"},
    {"upgrade_finalize", "upgrade"},
    {"log_truncate", "gc"},
    {"breaker_trip|breaker_reset", "breaker"},
    {"debug_threads|key_usage", "debug"},
    {"rollout_report", "mirror"},
    {"rollout_control", "rollout"},
    {"key_show_all", "key show"},
    {"limits_get|limits_set", "limits"},
    {"join", "member add"},
    {"health", "health"},
    {"config_set|log_level", "config"},
    {"stats|metrics_rates|metrics_history|metrics_ops|metrics_admin", "metrics"},
    {0},
};

/* Operations that are system calls on a path. */
static const struct row mount_indirect[] = {
    {"get|set|delete|iterate|dump|load", "keys"},
    {"fs_stat|fs_read|fs_list|fs_write|fs_truncate|fs_unlink|fs_mkdir|fs_mknod|"
        "fs_rmdir|fs_rename|fs_link|fs_symlink|fs_setattr|fs_xattr_get|"
        "fs_xattr_set|fs_xattr_delete", "keys"},
    {"fs_lock|fs_unlock|fs_lock_test|lock_open|lock_acquire|lock_renew|"
        "lock_release|lock_wait", "keys"},
    {"lock_show", "locks.json"},
    {"watch", "watch/*"},
    {"watch_progress", "keys"},
    {"blob_get|blob_download|blob_set|blob_delete|blob_iterate|blob_chunk_get|"
        "blob_chunk_set|blob_patch|blob_retain|blob_commit", "blobs"},
    {"cache_get|cache_set|cache_delete|cache_iterate", "cache"},
    {"publish|events|topic_delete|subscribe|fs_topic", "events/*"},
    {"backup_list|backup_delete", "backups/*"},
    {"backup_show", "backups/*/manifest.json"},
    {"backup_status", "backups/*/status"},
    {"backup_verify", "backups/*/verify"},
    {"backup_data", "backups/*/data"},
    {"backup_diff", "backups/*/tree"},
    {"key_list|key_show_all", "auth/keys/*"},
    {"limits_get", "limits.json"},
    {"join", "ctl/member"},
    {"leader_show", "cluster/leader"},
    {"ping", "cluster/health"},
    {"metrics_admin", "metrics/ops"},
    {0},
};

static const struct row cli_exceptions[] = {
    {"fs_lock|fs_unlock|fs_lock_test",
        "byte-range locks belong to an open file; `tally lock` locks it whole"},
    {"credential", "only a mount knows its users; clients read ctl/credential"},
    {"watch_progress", "only a cache needs to know that nothing has changed"},
    {"ui", "these files are for browsers"},
    {0},
};

static const struct row mount_exceptions[] = {
    {"apply", "no system call replaces a tree atomically; use `tally apply`"},
    {"alias_create|alias_list|alias_revoke",
        "they act on the mount's own API key, which its users must not control"},
    {"credential", "ctl/credential is not listed, and takes no command"},
    {"archive_ranges|backup_survey",
        "they list whole locations, which `ls -l` must not trigger"},
    {"dump_missing|rollout|rollout_report|rollout_control",
        "they serve mirrors, which are for hosts without a mount"},
    {"lock_revoke", "it could fence the mount itself; use `tally lock release`"},
    {"restore_upload",
        "ctl/restore names a source that the daemon reads for itself"},
    {"ui", "these files are for browsers"},
    {0},
};
// clang-format on

static const struct row *find_row(const struct row *rows, const struct op *op)
{
	for (; rows->ops; rows++)
		if (op_choice(rows->ops, tally_bytes_str(op->name)) >= 0)
			return rows;
	return NULL;
}

static bool has_command(const struct op *op)
{
	for (const struct cli_cmd *cmd = NULL; (cmd = cli_next(cmd));)
		if (cmd->op && strcmp(cmd->op, op->name) == 0)
			return true;
	return false;
}

static bool is_command(const char *name)
{
	for (const struct cli_cmd *cmd = NULL; (cmd = cli_next(cmd));)
		if (strcmp(cmd->name, name) == 0)
			return true;
	return false;
}

static bool has_file(const struct op *op)
{
	const struct tree_row *row;
	struct op_capture unused;

	for (unsigned i = 1; (row = tree_numbered(i)); i++) {
		const char *route = row->route ? row->route : "";

		if (row->kind == TREE_CTL
			? strcmp(row->arg, op->name) == 0
			: op ==
			      op_route(tally_bytes(route, strcspn(route, "?")),
				  OP_GET, &unused))
			return true;
	}
	return false;
}

START_TEST(the_routes_of_status_files_are_in_the_operation_table)
{
	const struct tree_row *row;
	struct op_capture unused;

	for (unsigned i = 1; (row = tree_numbered(i)); i++) {
		struct tally_bytes query;
		const struct op *op;

		if (row->kind == TREE_CTL || !row->route)
			continue;
		query = tally_bytes_str(row->route);
		op = op_route(tally_bytes_cut(&query, '?'), OP_GET, &unused);
		ck_assert_msg(op, "%s", row->route);
		while (query.len) {
			struct tally_bytes argument =
			    tally_bytes_cut(&query, '&');

			ck_assert_msg(op_arg_find(op->schema(),
					  tally_bytes_cut(&argument, '=')),
			    "%s", row->route);
		}
	}
}
END_TEST

static bool is_path(const char *path)
{
	const struct tree_row *row;

	for (unsigned i = 1; (row = tree_numbered(i)); i++)
		if (strcmp(row->path, path) == 0)
			return true;
	return false;
}

static bool is_progress_report(const struct op *op)
{
	const char *suffix = strrchr(op->name, '_');
	char base[64];

	if (!suffix || strcmp(suffix, "_status") != 0)
		return false;
	(void)snprintf(
	    base, sizeof(base), "%.*s", (int)(suffix - op->name), op->name);
	return op_find(base);
}

/* A table must not name an operation that does not exist or does not
 * need it. */
static void check_table(
    const struct row *rows, bool (*is_direct)(const struct op *op))
{
	for (; rows->ops; rows++) {
		struct tally_bytes rest = tally_bytes_str(rows->ops);

		while (rest.len) {
			const struct tally_bytes name =
			    tally_bytes_cut(&rest, '|');
			char text[64];

			(void)snprintf(text, sizeof(text), "%.*s",
			    (int)name.len, (const char *)name.p);
			ck_assert_msg(
			    op_find(text) && !is_direct(op_find(text)),
			    "remove %s from the table", text);
		}
	}
}

static void check_interface(const char *interface,
    bool (*is_direct)(const struct op *op), const struct row *indirect,
    bool (*exists)(const char *text), const struct row *exceptions)
{
	struct tally_buf missing;

	check_table(indirect, is_direct);
	check_table(exceptions, is_direct);
	for (const struct row *row = indirect; row->ops; row++)
		ck_assert_msg(
		    exists(row->text), "%s has no %s", interface, row->text);
	tally_buf_init(&missing, SIZE_MAX);
	for (const struct op *op = op_table; op < op_table + op_count; op++)
		if (!is_direct(op) && !is_progress_report(op) &&
		    !find_row(indirect, op) && !find_row(exceptions, op))
			tally_buf_printf(&missing, " %s", op->name);
	tally_buf_u8(&missing, 0);
	ck_assert_msg(missing.len == 1, "%s lacks these operations:%s",
	    interface, (const char *)missing.p);
	tally_buf_fini(&missing);
}

START_TEST(every_operation_has_a_route_that_leads_to_it)
{
	struct op_capture unused;

	for (const struct op *op = op_table; op < op_table + op_count; op++)
		ck_assert_msg(op->routes[0] &&
				  op == op_route(tally_bytes_str(op->routes[0]),
					    op->methods, &unused),
		    "%s has no route of its own", op->name);
}
END_TEST

START_TEST(every_operation_is_available_in_the_cli)
{
	check_interface(
	    "the CLI", has_command, cli_indirect, is_command, cli_exceptions);
}
END_TEST

START_TEST(every_operation_is_available_in_the_mount)
{
	check_interface(
	    "the mount", has_file, mount_indirect, is_path, mount_exceptions);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {every_operation_has_a_route_that_leads_to_it,
	    the_routes_of_status_files_are_in_the_operation_table,
	    every_operation_is_available_in_the_cli,
	    every_operation_is_available_in_the_mount};

	return RUN_TESTS("parity", tests);
}
