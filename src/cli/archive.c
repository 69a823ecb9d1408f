// SPDX-License-Identifier: Apache-2.0
/* The archive commands. Except for `archive status`, they read the archive
 * directly, so they work without a daemon. */
#include <config.h>

#include "cli/archive.h"

#include <inttypes.h>
#include <unistd.h>

#include "base/text.h"
#include "cli/bulk.h"
#include "wire/api_key.h"
#include "wire/cmd.h"
#include "wire/entry.h"

int cli_archive_target(
    const struct cli *c, struct archive_target *out, struct tally_errmsg *msg)
{
	const char *time = c->given[CLI_TIME];

	*out = (struct archive_target){.kind = ARCHIVE_LATEST};
	if (time && c->given[CLI_REVISION])
		return tally_fail(msg, TALLY_EINVAL,
		    "give either --time or --revision, not both");
	if (c->given[CLI_REVISION]) {
		out->kind = ARCHIVE_REVISION;
		out->revision = c->number[CLI_REVISION];
	} else if (time) {
		out->kind = ARCHIVE_TIME;
		if (!tally_clock_parse(time, &out->time_ns))
			return tally_fail(msg, TALLY_EINVAL,
			    "--time must be an RFC 3339 time with a zone, such "
			    "as "
			    "2026-12-25T14:30:00Z");
	}
	return 0;
}

bool cli_is_archive(const struct cli *c, const char *from)
{
	struct object_store *objects = NULL;
	bool is_archive = c->given[CLI_TIME] || c->given[CLI_REVISION] ||
			  (object_store_open(from, NULL, &objects, NULL) == 0 &&
			      archive_exists(objects));

	object_store_close(objects);
	return is_archive;
}

int cli_archive_point(const struct cli *c, const char *from, struct archive *a,
    const char *scratch_dir, struct backup_progress *progress,
    struct recovery_point **out, struct tally_errmsg *msg)
{
	struct archive_target target;
	int err = cli_archive_target(c, &target, msg);

	if (!err)
		err = object_store_open(from, NULL, &a->objects, msg);
	if (err)
		return err;
	err = archive_point_open(a, &target, scratch_dir, progress, out, msg);
	if (err && err != TALLY_ERANGE)
		tally_fail_prefix(msg, "%s", from);
	return err;
}

int cli_archive_status(struct cli *c)
{
	int status = cli_execute(c);

	return !status && cli_state_is(c, "failing") ? CLI_REFUSED : status;
}

/* Open the archive given with --from, or else the daemon's. */
static int open_objects(struct cli *c, struct object_store **out)
{
	const char *location = c->given[CLI_FROM_FILE];
	struct object_store_opts opts = {0};
	struct tally_errmsg msg;
	int err;

	if (location &&
	    cli_check_options(c, cli_options(c->cmd) & ~CLI_ONLINE, &msg))
		return cli_misuse(c, c->cmd->name, msg.text);
	if (!location) {
		const cJSON *json;
		int status;

		cli_begin(c, "archive_status");
		status = cli_open(c);
		if (!status)
			status = cli_send(c, NULL);
		if (status)
			return status;
		json = cli_json(c);
		location =
		    cJSON_GetStringValue(cJSON_GetObjectItem(json, "location"));
		opts.endpoint =
		    cJSON_GetStringValue(cJSON_GetObjectItem(json, "endpoint"));
		opts.region =
		    cJSON_GetStringValue(cJSON_GetObjectItem(json, "region"));
	}
	if (!location)
		return cli_fail(c, NULL, TALLY_ENOTSUP,
		    "the daemon has no archive; set archive.dir or archive.s3, "
		    "or "
		    "give --from");
	err = object_store_open(location, &opts, out, &msg);
	return err ? cli_fail(c, NULL, err, msg.text) : CLI_DONE;
}

static int with_archive(struct cli *c,
    int (*fn)(struct cli *c, const struct archive *a, struct tally_errmsg *msg))
{
	struct tally_errmsg msg = {""};
	struct archive a = {0};
	int err, status = open_objects(c, &a.objects);

	if (status)
		return status;
	err = crypt_key_load(c->given[CLI_KEY_FILE],
	    c->given[CLI_PASSPHRASE_FILE], &a.key, &msg);
	if (!err)
		err = fn(c, &a, &msg);
	object_store_close(a.objects);
	crypt_key_free(a.key);
	return err ? cli_fail(c, NULL, err,
			 *msg.text ? msg.text : tally_err_text(err))
		   : CLI_DONE;
}

/* --- list */

struct list_state {
	bool is_json;
	size_t count;
	struct archive_range previous;
};

static int print_range(const struct archive_range *r, void *arg)
{
	struct list_state *l = arg;
	const bool follows =
	    l->count && !strcmp(r->cluster, l->previous.cluster);
	char from[32], to[32];

	/* Round inwards, so that `tally restore` accepts the printed times. */
	tally_clock_rfc3339(r->first_ns + NS_PER_MS - 1, from);
	tally_clock_rfc3339(r->last_ns, to);
	if (l->is_json) {
		(void)printf(
		    "%s{\"timeline\":\"%s\",\"from\":\"%s\",\"to\":\"%s\","
		    "\"first_revision\":%" PRIu64 ",\"last_revision\":%" PRIu64
		    ",\"after_gap\":%s,\"bases\":%" PRIu64
		    ",\"segments\":%" PRIu64 ",\"bytes\":%" PRIu64 "}",
		    l->count ? "," : "{\"ranges\":[", r->cluster, from, to,
		    r->first, r->last, follows ? "true" : "false", r->bases,
		    r->segments, r->bytes);
	} else {
		if (follows)
			(void)puts("  gap");
		else
			(void)printf("timeline %s\n", r->cluster);
		(void)printf("  %s to %s, revisions %" PRIu64 " to %" PRIu64
			     " (%" PRIu64 " bases, %" PRIu64
			     " segments, %" PRIu64 " bytes)\n",
		    from, to, r->first, r->last, r->bases, r->segments,
		    r->bytes);
	}
	l->count++;
	l->previous = *r;
	return 0;
}

static int run_list(
    struct cli *c, const struct archive *a, struct tally_errmsg *msg)
{
	struct list_state l = {.is_json = c->given[CLI_JSON] != NULL};
	int err = archive_ranges(a, print_range, &l, msg);

	if (!err && l.is_json)
		(void)puts(l.count ? "]}" : "{\"ranges\":[]}");
	return err;
}

int cli_archive_list(struct cli *c)
{
	return with_archive(c, run_list);
}

/* --- verify */

struct verify_state {
	const struct cli *cli;
	struct bulk_progress progress;
};

static void show_totals(const struct archive_totals *t, void *arg)
{
	struct verify_state *v = arg;

	v->progress.entries = t->revisions;
	v->progress.bytes = t->bytes;
	bulk_progress_show(v->cli, &v->progress);
}

static int run_verify(
    struct cli *c, const struct archive *a, struct tally_errmsg *msg)
{
	struct verify_state v = {c, {.unit = "revisions"}};
	struct archive_totals t;
	int err = archive_verify(a, show_totals, &v, &t, msg);

	bulk_progress_clear(&v.progress);
	if (err)
		return err;
	if (c->given[CLI_JSON])
		(void)printf("{\"ok\":true,\"bases\":%" PRIu64
			     ",\"segments\":%" PRIu64 ",\"revisions\":%" PRIu64
			     ",\"chunks\":%" PRIu64 ",\"gaps\":%" PRIu64 "}\n",
		    t.bases, t.segments, t.revisions, t.chunks, t.gaps);
	else
		(void)printf("ok: %" PRIu64 " bases, %" PRIu64
			     " segments, %" PRIu64 " revisions, %" PRIu64
			     " chunks, %" PRIu64 " recorded gaps\n",
		    t.bases, t.segments, t.revisions, t.chunks, t.gaps);
	return 0;
}

int cli_archive_verify(struct cli *c)
{
	return with_archive(c, run_verify);
}

/* --- cat */

static void put_member(
    struct tally_buf *out, const char *name, struct tally_bytes value)
{
	tally_buf_u8(out, ',');
	tally_json_member(out, name, value);
}

static const char *command_name(uint8_t command)
{
	switch (command) {
#define X(type, number, name, function, traits)                                \
	case type:                                                             \
		return name;
#include "wire/cmd_table.h"
#undef X
	default:
		return "unknown";
	}
}

static void put_origin(struct tally_buf *out, const struct journal_revision *r)
{
	char time[32];

	tally_clock_rfc3339(r->time_ns, time);
	tally_buf_printf(out,
	    "{\"revision\":%" PRIu64 ",\"time\":\"%s\",\"command\":\"%s\"",
	    r->revision, time, command_name(r->command));
	if (r->key_id.len == APIKEY_ID_LEN)
		tally_buf_printf(out, ",\"api_key\":\"%016" PRIx64 "\"",
		    get_be64(r->key_id.p));
	else if (r->command != CMD_EXPIRE)
		tally_buf_printf(out, ",\"uid\":%" PRIu32, r->uid);
	if (r->tenant.len)
		put_member(out, "tenant", r->tenant);
}

static void put_record(struct tally_buf *out, struct tally_bytes record)
{
	static const char *const kinds[] = {[TALLY_KIND_FILE] = "file",
	    [TALLY_KIND_DIR] = "dir",
	    [TALLY_KIND_SYMLINK] = "symlink"};
	struct entry e;

	if (entry_decode(record, &e))
		return;
	tally_buf_printf(out,
	    ",\"type\":\"%s\",\"mode\":\"%04" PRIo32 "\",\"version\":%" PRIu64
	    ",\"size\":%" PRIu64,
	    e.kind <= TALLY_KIND_SYMLINK ? kinds[e.kind] : "special", e.mode,
	    e.version, entry_size(&e));
	if (e.expires_at_ms)
		tally_buf_printf(
		    out, ",\"expires_at_ms\":%" PRId64, e.expires_at_ms);
	if (!e.is_blob && e.kind != TALLY_KIND_DIR)
		put_member(out, "value", e.value);
}

static void put_effect(struct tally_buf *out, const struct journal_effect *e)
{
	static const char *const effects[] = {[JOURNAL_PUT] = "put",
	    [JOURNAL_PATCH] = "patch",
	    [JOURNAL_DELETE] = "delete"};
	static const char *const spaces[] = {
	    "unknown", "keys", "cache", "blobs", "events", "auth"};
	const uint8_t space = e->key.p[0] <= TALLY_SPACE_AUTH ? e->key.p[0] : 0;

	tally_buf_printf(out, ",\"effect\":\"%s\"", effects[e->kind]);
	if (e->db == STORE_TENANT) {
		tally_buf_str(out, ",\"space\":\"tenants\"");
		put_member(out, "key", e->key);
		return;
	}
	tally_buf_printf(out, ",\"space\":\"%s\",\"tenant_id\":%" PRIu32,
	    spaces[space], get_be32(e->key.p + 1));
	put_member(out, "key", entry_key_path(e->key));
	if (space == TALLY_SPACE_AUTH) /* omit the hashes of secrets */
		return;
	if (e->kind == JOURNAL_PUT)
		put_record(out, e->data);
	if (e->kind == JOURNAL_PATCH) {
		tally_buf_printf(out,
		    ",\"keep_first\":%" PRIu32 ",\"keep_last\":%" PRIu32,
		    e->prefix, e->suffix);
		put_member(out, "data", e->data);
	}
}

struct cat_state {
	const struct cli *cli;
	struct tally_buf line;
	struct bulk_progress progress;
	bool shows_progress;
};

static int print_change(const struct archive_change *change, void *arg)
{
	struct cat_state *s = arg;
	struct tally_buf *line = &s->line;

	tally_buf_reset(line);
	if (change->revision) {
		put_origin(line, change->revision);
		put_effect(line, change->effect);
	} else {
		tally_buf_printf(line,
		    "{\"gap_first\":%" PRIu64 ",\"gap_last\":%" PRIu64,
		    change->gap_first, change->gap_last);
	}
	tally_buf_str(line, "}\n");
	if (line->err)
		return line->err;
	s->progress.entries++;
	s->progress.bytes += line->len;
	if (s->shows_progress)
		bulk_progress_show(s->cli, &s->progress);
	return fwrite(line->p, line->len, 1, stdout) == 1 ? 0 : TALLY_EIO;
}

static bool parse_span(const struct cli *c, uint64_t span[2])
{
	span[0] = 0;
	span[1] = UINT64_MAX;
	for (unsigned i = 0; i < c->n_args && i < 2; i++)
		if (!cli_to_number(c->args[i], &span[i]))
			return false;
	return span[0] <= span[1];
}

static int run_cat(
    struct cli *c, const struct archive *a, struct tally_errmsg *msg)
{
	/* Lines that are printed on the terminal are their own progress. */
	struct cat_state s = {.cli = c,
	    .progress.unit = "changes",
	    .shows_progress = !isatty(STDOUT_FILENO)};
	uint64_t span[2];
	int err;

	(void)parse_span(c, span);
	tally_buf_init(&s.line, SIZE_MAX);
	err = archive_changes(a, span[0], span[1], print_change, &s, msg);
	bulk_progress_clear(&s.progress);
	tally_buf_fini(&s.line);
	return err;
}

int cli_archive_cat(struct cli *c)
{
	uint64_t span[2];

	if (!parse_span(c, span))
		return cli_misuse(c, c->cmd->name,
		    "FIRST and LAST must be revisions, in ascending order");
	return with_archive(c, run_cat);
}
