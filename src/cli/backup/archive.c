// SPDX-License-Identifier: Apache-2.0
/* `tally archive cat`, and the backup commands with --archive. Except for the
 * status, they read the archive directly, so they work without a daemon. */
#include <config.h>

#include <inttypes.h>
#include <unistd.h>

#include "base/file.h"
#include "cli/tree/bulk.h"
#include "cli/backup/location.h"
#include "wire/record/api_key.h"
#include "wire/replication/cmd.h"
#include "wire/record/entry.h"

int cli_archive_status(struct cli *c)
{
	int status;

	c->given[CLI_ARCHIVE] = NULL;
	if (c->given[CLI_FROM_FILE] || c->n_args)
		return cli_misuse(c, "--archive",
		    "a location has no progress to show; omit --archive to see what it can restore");
	status = cli_run_as(c, "archive_status", 0, NULL);
	return !status && cli_state_is(c, "failing") ? CLI_REFUSED : status;
}

/* Fail unless the selected archive has a base that can be read. If is_strict,
 * all must be, except under a superseded key. The last of the rest is a
 * warning.
 */
static int check_bases(struct cli_location *l, bool is_strict)
{
	const struct repo_site *site = &l->source.site;
	const struct manifest *unread = NULL;
	bool has_base = false, fails = false;

	for (size_t i = 0; i < site->catalog.count; i++) {
		const struct manifest *m = &site->catalog.items[i];

		if (!m->is_base ||
		    (l->cluster && memcmp(m->timeline.cluster, l->cluster,
				       STORE_CLUSTER_ID_LEN) != 0))
			continue;
		has_base |= m->is_trusted;
		unread = m->is_trusted ? unread : m;
		fails |= !m->is_trusted &&
			 (m->status == BACKUP_CORRUPT ||
			     !catalog_live(&site->catalog, m->timeline.cluster)
				  ->is_trusted);
	}
	if (unread && ((is_strict && fails) || !has_base))
		return tally_fail(&l->msg,
		    unread->status == BACKUP_CORRUPT ? TALLY_ECORRUPT
						     : TALLY_EAUTH,
		    "%s", unread->error.text);
	if (unread)
		(void)fprintf(stderr,
		    "tally: warning: skipping the base %s (`tally backup status` shows whether it is superseded, "
		    "and how to delete it): %s\n",
		    unread->id, unread->error.text);
	if (has_base)
		return 0;
	return tally_fail(
	    &l->msg, TALLY_ENOTFOUND, "there is no archive in %s", site->name);
}

/* Select the S3 server in the daemon's response. Returns an exit status. */
static int use_daemon_server(struct cli_location *l)
{
	const char *endpoint = json_get_str(cli_json(l->cli), "endpoint");
	const char *region = json_get_str(cli_json(l->cli), "region");
	const struct node_settings *node = node_settings();

	if (region)
		l->options.opts.store.region = region;
	if (!endpoint)
		return CLI_DONE;
	if (node->credentials_file &&
	    strcmp(endpoint, node->endpoint ? node->endpoint : "") != 0)
		return cli_fail(l->cli, NULL, TALLY_EPERM,
		    "the daemon uses another S3 server than this host's settings; "
		    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, for that server");
	l->options.opts.store.endpoint = endpoint;
	return CLI_DONE;
}

/* Get the location of the daemon's archive, or NULL if it has none. Returns an
 * exit status. */
static int find_archive(struct cli_location *l, const char **out)
{
	struct cli *c = l->cli;
	const int status = cli_open(c);
	int err;

	if (status)
		return status;
	cli_wait_begin(c);
	err = cli_request(c, NULL);
	*out = node_settings_of_daemon(c)->archive;
	if (err == TALLY_ECONN && *out) {
		(void)fprintf(stderr,
		    "tally: warning: %s; using this node's archive, %s\n",
		    c->response.error.text, *out);
		return CLI_DONE;
	}
	if (err)
		return cli_fail(c,
		    err == TALLY_ECONN ? "without a daemon, use --from LOCATION"
				       : NULL,
		    err, c->response.error.text);
	*out = json_get_str(cli_json(c), "location");
	return *out && object_store_is_s3(*out) ? use_daemon_server(l)
						: CLI_DONE;
}

/* Scan the archive given with --from, or else the daemon's. Returns an exit
 * status. */
static int inventory_archive(struct cli_location *l, bool is_strict)
{
	struct cli *c = l->cli;
	const char *from = c->given[CLI_FROM_FILE];
	int err, status;

	cli_begin(c, "archive_status");
	status =
	    from ? cli_location_check_options(c, true) : find_archive(l, &from);
	if (status)
		return status;
	if (!from)
		return cli_fail(c, NULL, TALLY_ENOTSUP,
		    "the daemon has no archive; set archive.enabled, or give --from");
	err = cli_location_open(l, from, false);
	if (!err)
		err = inventory_list_run(
		    &l->source.site, l->cluster, "", &l->inventories, &l->msg);
	return cli_location_status(l, err ? err : check_bases(l, is_strict));
}

/* --- list */

static void print_archive(const cJSON *json)
{
	cli_print_ranges(cJSON_GetObjectItem(json, "ranges"), "");
}

static int run_list(struct cli_location *l)
{
	const int status = inventory_archive(l, false);
	struct json_writer w;

	if (status)
		return status;
	cli_document_begin(&w);
	json_array(&w, "ranges");
	for (size_t i = 0; i < l->inventories.count; i++) {
		const struct timeline_inventory *s = &l->inventories.items[i];

		describe_ranges(s, &w);
		if (s->corrupt)
			(void)fprintf(
			    stderr, "tally: warning: %s\n", s->corruption.text);
	}
	return cli_location_finish(l, 0, &w);
}

int cli_archive_list(struct cli *c)
{
	c->print = print_archive;
	return cli_location_run(c, run_list);
}

/* --- verify */

static void print_archive_totals(const cJSON *json)
{
	(void)printf("ok: %s bases, %s segments, %s revisions, %s chunks, %s "
		     "gaps\n",
	    cli_field(json, "bases"), cli_field(json, "segments"),
	    cli_field(json, "revisions"), cli_field(json, "chunks"),
	    cli_field(json, "gaps"));
}

/* Only the daemon writes to its location, so it has to find the defect too. */
static void alert_daemon(struct cli *c)
{
	cli_begin(c, "archive_ranges");
	call_put_text(&c->call, "verify", "true");
	(void)!cli_request(c, NULL);
}

static int run_verify(struct cli_location *l)
{
	struct repo_site *site = &l->source.site;
	const int status = inventory_archive(l, true);
	const struct repo_scratch scratch = {.dir = tally_tmpdir()};
	struct archive_totals t = {0};
	struct json_writer w;
	int err = 0;

	if (status)
		return status;
	l->options.unit = "revisions";
	cli_repo_show_progress(&l->options, l->cli->cmd->name);
	err = tally_tmpdir_check(&l->msg);
	for (size_t i = 0; !err && i < l->inventories.count; i++) {
		struct timeline_inventory *s = &l->inventories.items[i];

		/* A timeline may have only backups. */
		if (s->range_count || s->corrupt || s->timeline.count)
			err = inventory_verify_archive(site->repo,
			    &site->catalog, s, &scratch, &t, &l->msg);
	}
	if (err == TALLY_ECORRUPT && !l->cli->given[CLI_FROM_FILE])
		alert_daemon(l->cli);
	if (err)
		return cli_location_status(l, err);
	cli_document_begin(&w);
	json_bool(&w, "ok", true);
	json_u64(&w, "bases", t.bases);
	json_u64(&w, "segments", t.segments);
	json_u64(&w, "revisions", t.revisions);
	json_u64(&w, "chunks", t.chunks);
	json_u64(&w, "gaps", t.gaps);
	return cli_location_finish(l, 0, &w);
}

int cli_archive_verify(struct cli *c)
{
	if (c->n_args)
		return cli_misuse(c, c->args[0], "--archive takes no ID");
	c->print = print_archive_totals;
	return cli_location_run(c, run_verify);
}

/* --- cat */

static const char *command_name(uint8_t command)
{
	switch (command) {
#define X(type, number, name, function, traits)                                \
	case type:                                                             \
		return name;
#include "wire/replication/cmd_table.h"
#undef X
	default:
		return "unknown";
	}
}

static void put_origin(struct json_writer *w, const struct journal_revision *r)
{
	json_u64(w, "revision", r->revision);
	json_time(w, "time", r->time_ns);
	json_str(w, "command", command_name(r->command));
	if (r->key_id.len == APIKEY_ID_LEN)
		json_hex(w, "api_key", r->key_id);
	else if (r->command != CMD_EXPIRE)
		json_u64(w, "uid", r->uid);
	if (r->tenant.len)
		json_bytes(w, "tenant", r->tenant);
}

static void put_record(struct json_writer *w, struct tally_bytes record)
{
	static const char *const kinds[] = {[TALLY_KIND_FILE] = "file",
	    [TALLY_KIND_DIR] = "dir",
	    [TALLY_KIND_SYMLINK] = "symlink"};
	struct entry e;

	if (entry_decode(record, &e))
		return;
	json_str(w, "type",
	    e.kind <= TALLY_KIND_SYMLINK ? kinds[e.kind] : "special");
	json_strf(w, "mode", "%04" PRIo32, e.mode);
	json_u64(w, "version", e.version);
	json_u64(w, "size", entry_size(&e));
	if (e.expires_at_ms)
		json_i64(w, "expires_at_ms", e.expires_at_ms);
	if (!e.is_blob && e.kind != TALLY_KIND_DIR)
		json_bytes(w, "value", e.value);
}

static void put_effect(struct json_writer *w, const struct journal_effect *e)
{
	static const char *const effects[] = {[JOURNAL_PUT] = "put",
	    [JOURNAL_PATCH] = "patch",
	    [JOURNAL_DELETE] = "delete"};
	static const char *const spaces[] = {
	    "unknown", "keys", "cache", "blobs", "events", "auth"};
	const uint8_t space = e->key.p[0] <= TALLY_SPACE_AUTH ? e->key.p[0] : 0;

	json_str(w, "effect", effects[e->kind]);
	if (e->db == STORE_TENANT) {
		json_str(w, "space", "tenants");
		json_bytes(w, "key", e->key);
		return;
	}
	json_str(w, "space", spaces[space]);
	json_u64(w, "tenant_id", get_be32(e->key.p + 1));
	json_bytes(w, "key", entry_key_path(e->key));
	if (space == TALLY_SPACE_AUTH) /* omit the hashes of secrets */
		return;
	if (e->kind == JOURNAL_PUT)
		put_record(w, e->data);
	if (e->kind == JOURNAL_PATCH) {
		json_u64(w, "keep_first", e->prefix);
		json_u64(w, "keep_last", e->suffix);
		json_bytes(w, "data", e->data);
	}
}

struct cat {
	struct cli_location *location;
	uint64_t next, last; /* the revisions that remain */
	bool has_begun;      /* what is missing from here on is a gap */
	struct tally_buf line;
	struct bulk_progress progress;
	bool shows_progress;
};

static int print_line(struct cat *s, struct json_writer *w)
{
	int err = json_finish_line(w);

	s->progress.entries++;
	s->progress.bytes += s->line.len;
	if (s->shows_progress)
		bulk_progress_show(s->location->cli, &s->progress);
	if (!err && fwrite(s->line.p, s->line.len, 1, stdout) != 1)
		err = TALLY_EIO;
	tally_buf_reset(&s->line);
	return err;
}

static int print_revision(const struct journal_revision *r, void *arg)
{
	struct tally_reader effects = r->effects;
	struct cat *s = arg;
	int err = 0;

	while (!err && effects.left) {
		struct journal_effect e;
		struct json_writer w;

		if (journal_next_effect(&effects, &e))
			return tally_fail(&s->location->msg, TALLY_ECORRUPT,
			    "revision %" PRIu64 " in the archive is invalid",
			    r->revision);
		if (journal_is_about_chunk(&e))
			continue;
		json_begin(&w, &s->line);
		put_origin(&w, r);
		put_effect(&w, &e);
		err = print_line(s, &w);
	}
	return err;
}

/* Skip the revisions up to last, which the archive lacks. */
static int print_gap(struct cat *s, uint64_t last)
{
	const uint64_t first = s->next;
	struct json_writer w;

	s->next = last + 1;
	if (!s->has_begun)
		return 0;
	json_begin(&w, &s->line);
	json_u64(&w, "gap_first", first);
	json_u64(&w, "gap_last", last);
	return print_line(s, &w);
}

/* Report whether a rollback has superseded t. */
static bool is_abandoned(const struct catalog *c, const struct timeline *t)
{
	for (size_t i = 0; i < c->count; i++)
		if (timeline_has_base(t, &c->items[i]))
			return c->items[i].branch <
			       catalog_last_branch(c, t->id.cluster);
	return false;
}

/* Return the first segment that may hold s->next or a later revision. The live
 * branch has a timeline for each of its keys. */
static const struct segment *next_segment(struct cat *s, struct timeline **out)
{
	const struct inventory_list *l = &s->location->inventories;
	const struct segment *best = NULL;

	for (size_t i = 0; i < l->count; i++) {
		struct timeline *t = &l->items[i].timeline;

		if (is_abandoned(&s->location->source.site.catalog, t))
			continue;
		for (size_t k = 0; k < t->count; k++) {
			const struct segment *g = &t->segments[k];

			if ((g->last ? g->last : g->first) < s->next ||
			    (best && best->first <= g->first))
				continue;
			best = g;
			*out = t;
		}
	}
	return best;
}

static int print_changes(struct cat *s)
{
	struct cli_location *l = s->location;
	const struct segment *g;
	struct timeline *t = NULL;
	int err = 0;

	while (!err && (g = next_segment(s, &t)) && s->next <= s->last) {
		/* The walk reports a segment that is unreadable. */
		uint64_t end = g->last ? g->last : g->first;

		if (g->first > s->next) {
			err = print_gap(
			    s, g->first <= s->last ? g->first - 1 : s->last);
			continue;
		}
		end = end < s->last ? end : s->last;
		err = timeline_walk(l->source.site.repo, t, s->next, end,
		    print_revision, s, &l->msg);
		s->has_begun = true;
		if (end == s->last)
			break;
		s->next = end + 1;
	}
	return err;
}

/* The revisions of different clusters are unrelated. */
static int check_one_cluster(struct cli_location *l)
{
	const uint8_t *cluster = NULL;

	for (size_t i = 0; i < l->inventories.count; i++) {
		const struct timeline *t = &l->inventories.items[i].timeline;

		if (!t->count)
			continue;
		if (cluster &&
		    memcmp(cluster, t->id.cluster, STORE_CLUSTER_ID_LEN) != 0)
			return tally_fail(&l->msg, TALLY_EINVAL,
			    "the archive holds several clusters, including %s and %s; choose one with --cluster",
			    repo_cluster_hex(cluster).s,
			    repo_cluster_hex(t->id.cluster).s);
		cluster = t->id.cluster;
	}
	return 0;
}

static bool parse_span(const struct cli *c, struct cat *out)
{
	out->last = UINT64_MAX;
	if ((c->n_args > 0 && !cli_to_number(c->args[0], &out->next)) ||
	    (c->n_args > 1 && !cli_to_number(c->args[1], &out->last)))
		return false;
	out->has_begun = out->next > 0;
	return out->next <= out->last;
}

static int run_cat(struct cli_location *l)
{
	/* Lines that are printed on the terminal are their own progress. */
	struct cat s = {.location = l,
	    .progress.unit = "changes",
	    .shows_progress = !isatty(STDOUT_FILENO)};
	int err, status;

	if (!parse_span(l->cli, &s))
		return cli_misuse(l->cli, l->cli->cmd->name,
		    "FIRST and LAST must be revisions, in ascending order");
	status = inventory_archive(l, false);
	if (status)
		return status;
	tally_buf_init(&s.line, SIZE_MAX);
	err = check_one_cluster(l);
	if (!err)
		err = print_changes(&s);
	bulk_progress_clear(&s.progress);
	tally_buf_fini(&s.line);
	return cli_location_status(l, err);
}

int cli_archive_cat(struct cli *c)
{
	return cli_location_run(c, run_cat);
}
