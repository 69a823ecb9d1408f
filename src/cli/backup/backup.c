// SPDX-License-Identifier: Apache-2.0
/* The backup commands. With --from, those that only read open the location
 * themselves, and produce the response that a daemon would send. */
#include <config.h>

#include <stdlib.h>
#include <string.h>

#include "base/file.h"
#include "base/mem.h"
#include "cli/columns.h"
#include "cli/backup/location.h"
#include "repo/snapshot/snapshot.h"
#include "wire/api/point.h"

const char *cli_backup_name(const char *word)
{
	const size_t len = strlen(POINT_BACKUP_PREFIX);

	return strncmp(word, POINT_BACKUP_PREFIX, len) == 0 && word[len]
		   ? word + len
		   : word;
}

void cli_put_backup_name(struct cli *c, const char *arg)
{
	const char *word = call_get(&c->call, arg);
	char *name;

	if (!word)
		return;
	name = tally_strdup(cli_backup_name(word));
	call_put_text(&c->call, arg, name);
	free(name);
}

/* --- create and drill */

/* Start a request about one backup. */
static void backup_begin(struct cli *c, const char *op_name, const char *id)
{
	cli_begin(c, op_name);
	call_put_text(&c->call, "id", id);
}

/* Wait until the backup has finished, and report a failure. */
static int backup_wait(struct cli *c, const char *id)
{
	int status;

	backup_begin(c, "backup_status", id);
	status = cli_poll(c, "entries_done", "entries_total");
	if (!status && !cli_state_is(c, "complete")) {
		const char *reason = cli_field(cli_json(c), "error");

		status = cli_fail(
		    c, id, TALLY_EIO, *reason ? reason : "the backup failed");
	}
	return status;
}

/* The backup always starts asynchronously, so that progress can be shown. */
int cli_backup_new(struct cli *c)
{
	const bool waits = !call_is_true(&c->call, "async");
	int status;
	char *id;

	call_put_text(&c->call, "async", "true");
	if (c->given[CLI_TENANT])
		call_put_text(&c->call, "tenant", c->given[CLI_TENANT]);
	status = cli_send(c, NULL);
	if (status)
		return status;
	c->subject = id = tally_strdup(cli_field(cli_json(c), "id"));
	if (waits)
		status = backup_wait(c, id);
	/* The ID changes if another cluster in the location has taken it. */
	if (!status && waits) {
		free(id);
		c->subject = id = tally_strdup(cli_field(cli_json(c), "id"));
	}
	if (!status && waits && c->given[CLI_JSON]) {
		backup_begin(c, "backup_show", id);
		status = cli_send(c, NULL);
	}
	if (!status && c->given[CLI_JSON])
		status = cli_print_response(c);
	else if (!status)
		(void)puts(id);
	c->subject = NULL;
	free(id);
	return status;
}

int cli_backup_drill(struct cli *c)
{
	int status;

	cli_put_backup_name(c, "id");
	call_put_text(&c->call, "wait", "false");
	status = cli_send(c, NULL);
	if (status)
		return status;
	cli_begin(c, "backup_drill_status");
	status = cli_poll(c, "done", "total");
	if (!status)
		cli_print_warning(cli_json(c), "warning");
	if (status || cli_state_is(c, "done"))
		return status ? status : cli_print_response(c);
	return cli_fail(c, NULL, TALLY_EIO,
	    cli_state_is(c, "failed") ? cli_field(cli_json(c), "message")
				      : "the node restarted during the drill");
}

/* --- list */

/* Return the member that has the backup, or else the kind of its location. */
static const char *short_location(const char *location, bool is_offline)
{
	if (object_store_is_s3(location))
		return "s3";
	return is_offline || strchr(location, '/') ? "local" : location;
}

static void add_row(
    struct columns *t, const cJSON *b, const char *own_cluster, bool is_long)
{
	const char *type = *cli_field(b, "parent") ? "incremental" : "full";
	const char *tenant = cli_field(b, "tenant");
	const char *cluster = cli_field(b, "cluster_id");
	const bool is_known = cJSON_HasObjectItem(b, "size");

	columns_add_members(t, b,
	    is_long ? "id|state|created|entries|size|added_bytes"
		    : "id|state|entries|size");
	columns_addf(t, "%s", is_known ? type : "");
	columns_addf(t, "%s", *tenant || !is_known ? tenant : "(all)");
	columns_addf(t, "%.8s",
	    *cluster && strcmp(cluster, own_cluster) == 0 ? "(this)" : cluster);
	if (is_long) {
		columns_add_members(t, b, "location");
		columns_addf(t, "%.16s", cli_field(b, "data_hash"));
	} else {
		columns_addf(t, "%s",
		    short_location(cli_field(b, "location"), !*own_cluster));
	}
	columns_add_members(t, b, "label");
}

static void print_backups(const cJSON *json, bool is_long)
{
	struct columns t;
	const cJSON *b;

	cJSON_ArrayForEach(b, cJSON_GetObjectItem(json, "unreachable"))
	{
		(void)fprintf(stderr,
		    "tally: warning: the backups on %s are not listed, because it is unreachable\n",
		    cJSON_IsString(b) ? b->valuestring : "");
	}
	cli_print_warning(json, "latest_error");
	cli_print_warning(json, "warning");
	columns_begin(
	    &t, is_long ? "id|state|created|>entries|>bytes|>added|type|tenant|"
			  "cluster|location|checksum|label"
			: "id|state|>entries|>bytes|type|tenant|"
			  "cluster|location|label");
	cJSON_ArrayForEach(b, cJSON_GetObjectItem(json, "backups"))
	{
		add_row(&t, b, cli_field(json, "cluster_id"), is_long);
	}
	columns_end(&t);
}

void cli_print_backups(const cJSON *json)
{
	print_backups(json, false);
}

static void print_backups_long(const cJSON *json)
{
	print_backups(json, true);
}

static int list_offline(struct cli_location *l)
{
	const struct repo_site *site = &l->source.site;
	const int err = cli_location_inventory(l, l->cli->given[CLI_FROM_FILE]);
	struct json_writer w;

	cli_document_begin(&w);
	json_array(&w, "backups");
	for (size_t i = 0; !err && i < site->catalog.count; i++) {
		const struct manifest *m = &site->catalog.items[i];

		if (m->is_base || (l->cluster && m->is_trusted &&
				      !manifest_is_of(m, l->cluster)))
			continue;
		json_object(&w, NULL);
		manifest_put_json(m, &w);
		json_str(&w, "location", site->name);
		json_end(&w);
	}
	return cli_location_finish(l, err, &w);
}

int cli_backup_list(struct cli *c)
{
	const bool is_offline = c->given[CLI_FROM_FILE];
	int status;

	if (c->given[CLI_ARCHIVE] && c->given[CLI_LONG])
		return cli_misuse(
		    c, "--long", "cannot be combined with --archive");
	if (c->given[CLI_LONG])
		c->print = print_backups_long;
	if (c->given[CLI_ARCHIVE])
		return cli_archive_list(c);
	status = cli_location_check_options(c, is_offline);
	if (status)
		return status;
	return is_offline ? cli_location_run(c, list_offline) : cli_execute(c);
}

/* --- show and verify */

/* Choose the backup that the operand or the path of the open source names. */
static int choose(struct cli_location *l, struct repo_choice *out)
{
	const struct cli *c = l->cli;
	const char *name = c->n_args ? c->args[0] : l->source.name;
	const bool is_latest = !*name || strcmp(name, "latest") == 0;
	const struct repo_query query = {
	    .kind = is_latest ? REPO_NEWEST_BACKUP : REPO_NAME,
	    .name = name,
	    .cluster = l->cluster};
	int err;

	if (c->n_args && *l->source.name)
		return tally_fail(&l->msg, TALLY_EINVAL,
		    "--from already names a backup; omit \"%s\"", name);
	err = repo_resolve(&l->source.site, 1, &query, out, &l->msg);
	if (!err && l->cluster && out->manifest.is_trusted &&
	    !manifest_is_of(&out->manifest, l->cluster))
		return tally_fail(&l->msg, TALLY_ENOTFOUND,
		    "backup %s belongs to cluster %s", out->manifest.id,
		    repo_cluster_hex(out->manifest.timeline.cluster).s);
	return err;
}

/* Describe the backup in the location that --from names. */
static int examine_location(
    struct cli_location *l, bool verifies, struct json_writer *w)
{
	struct repo_site *site = &l->source.site;
	struct repo_choice choice;
	int err = cli_location_open(l, l->cli->given[CLI_FROM_FILE], true);
	const char *name = l->cli->n_args ? l->cli->args[0] : l->source.name;

	if (!err && !verifies)
		err = inventory_list_run(site, l->cluster,
		    backup_id_valid(name) ? name : NULL, &l->inventories,
		    &l->msg);
	if (!err)
		err = choose(l, &choice);
	if (!err && verifies)
		err = snapshot_verify(site->repo, &choice.manifest, &l->msg);
	if (err)
		return err;
	manifest_put_json(&choice.manifest, w);
	json_str(w, "location", site->name);
	if (*choice.warning.text)
		json_str(w, "warning", choice.warning.text);
	return 0;
}

/* Likewise if --from names a file. */
static int examine_file(
    struct cli_location *l, bool verifies, struct json_writer *w)
{
	const struct repo_scratch scratch = {.dir = tally_tmpdir()};
	const struct cli *c = l->cli;
	struct recovery_point *p = NULL;
	struct manifest m;
	int err = repo_wrapped_point(c->given[CLI_FROM_FILE], &l->options.opts,
	    &scratch, &m, &p, &l->msg);

	if (!err)
		err = cli_repo_check_cluster(&l->options, p, &l->msg);
	if (!err && c->n_args && strcmp(c->args[0], m.id) != 0)
		err = tally_fail(
		    &l->msg, TALLY_ENOTFOUND, "the file holds backup %s", m.id);
	if (!err && !verifies) {
		manifest_put_json(&m, w);
	} else if (!err && !(err = snapshot_check_point(p, &l->msg))) {
		json_str(w, "id", p->name);
		json_u64(w, "revision", p->state.revision);
		json_u64(w, "entries", p->state.entries);
		json_u64(w, "bytes", p->state.bytes);
	}
	recovery_close(p);
	return err;
}

static int examine_offline(struct cli_location *l)
{
	const struct cli *c = l->cli;
	const bool verifies = c->cmd->run == cli_backup_verify;
	struct json_writer w;
	int err;

	cli_document_begin(&w);
	if (verifies) {
		json_bool(&w, "ok", true);
		cli_repo_show_progress(&l->options, c->cmd->name);
	}
	err = cli_location_is_file(c->given[CLI_FROM_FILE])
		  ? examine_file(l, verifies, &w)
		  : examine_location(l, verifies, &w);
	return cli_location_finish(l, err, &w);
}

void cli_print_manifest(const cJSON *json)
{
	cJSON *summary = cJSON_Duplicate(json, true);

	cli_print_warning(json, "warning");
	cJSON_DeleteItemFromObject(summary, "warning");
	cli_print_flat(summary);
	cJSON_Delete(summary);
}

/* This also serves `backup verify`. */
int cli_backup_show(struct cli *c)
{
	const bool is_offline = c->given[CLI_FROM_FILE];
	int status = cli_location_check_options(c, is_offline);

	if (c->n_args)
		c->args[0] = cli_backup_name(c->args[0]);
	if (status || is_offline)
		return status ? status : cli_location_run(c, examine_offline);
	if (!c->n_args)
		return cli_misuse(c, c->cmd->name,
		    "ID is missing; give an ID, a label or latest");
	call_put_text(&c->call, "id", c->args[0]);
	status =
	    c->call.op->slow ? cli_send_with_progress(c) : cli_send(c, NULL);
	return status ? status : cli_print_response(c);
}

void cli_print_verified(const cJSON *json)
{
	cli_print_warning(json, "warning");
	(void)puts("ok");
}

int cli_backup_verify(struct cli *c)
{
	return c->given[CLI_ARCHIVE] ? cli_archive_verify(c)
				     : cli_backup_show(c);
}

/* --- delete */

void cli_print_deleted(const cJSON *json)
{
	cli_print_warning(json, "warning");
	(void)puts(cli_field(json, "id"));
}

int cli_backup_delete(struct cli *c)
{
	cli_put_backup_name(c, "id");
	return cli_execute(c);
}
