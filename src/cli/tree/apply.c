// SPDX-License-Identifier: Apache-2.0
/* `tally apply`: reads a directory, compares it with one revision of a prefix,
 * prints the differences, runs the check, and commits them on the condition
 * that the prefix is unchanged. Nothing is sent before the check has passed.
 *
 * `tally delete -r` does the same without a directory, unless there is so much
 * to delete that other clients would have to wait. */
#include <config.h>

#include "cli/tree/apply.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/json_reader.h"
#include "base/mem.h"
#include "cli/backup/restore.h"
#include "diff/pair.h"
#include "wire/record/stage.h"

enum { DIGEST_DIGITS = 2 * STAGE_DIGEST_LEN };

struct run {
	struct apply apply;
	bool deletes;       /* there is no directory */
	size_t local_count; /* the first nodes, which are sorted */
	uint64_t size_max;  /* of a file */
	uint32_t uid, gid;  /* of the caller */
	bool checks_modes;  /* the caller is subject to file modes */
	struct entry above; /* the deepest existing entry above the prefix */
	uint64_t counts[UNDO_REMOVE + 1];
	bool is_batched; /* see apply_batches.c */
	struct apply_batches batches;
	struct json_writer json; /* with --json */
};

static const struct entry implicit = {.kind = TALLY_KIND_DIR, .mode = 0755};

/* --- The comparison */

static int on_compare_key(const void *key, const void *node)
{
	return tally_bytes_cmp(*(const struct tally_bytes *)key,
	    tally_bytes_str(((const struct apply_node *)node)->key));
}

static struct apply_node *find_local(struct run *r, struct tally_bytes key)
{
	return bsearch(&key, r->apply.nodes, r->local_count,
	    sizeof(*r->apply.nodes), on_compare_key);
}

static bool has_contents(const struct entry *e, const struct dump_record *d)
{
	uint8_t hash[BLOB_HASH_LEN];

	if (e->kind != d->kind)
		return false;
	if (e->is_blob)
		return tally_bytes_eq(e->value, d->chunks);
	if (e->kind != TALLY_KIND_FILE || !d->value.len)
		return tally_bytes_eq(e->value, d->value);
	apply_hash(d->value, hash);
	return tally_bytes_eq(e->value, tally_bytes(hash, sizeof(hash)));
}

static void add_stored(struct run *r, const struct dump_record *d)
{
	const struct tally_bytes value = dump_is_blob(d) ? d->chunks : d->value;
	struct apply_node *n = find_local(r, d->key), *dir;
	struct tally_bytes above = d->key;

	if (!n)
		n = apply_add(&r->apply, tally_memdup(d->key.p, d->key.len));
	n->is_same = has_contents(&n->local, d);
	n->is_fixed = d->has & DUMP_IS_FIXED;
	n->stored = (struct entry){.kind = d->kind,
	    .mode = (uint32_t)d->mode,
	    .uid = (uint32_t)d->uid,
	    .gid = (uint32_t)d->gid,
	    .expires_at_ms = (int64_t)d->expires_at_ms,
	    .is_blob = dump_is_blob(d),
	    .blob_size = d->size};
	apply_set_value(
	    n, &n->stored, n->is_same ? tally_bytes(NULL, 0) : value);
	while ((above.len = tally_path_parent(above)))
		if ((dir = find_local(r, above)))
			dir->has_stored_entries = true;
}

static int on_record(
    const struct dump_record *d, struct tally_bytes text, void *arg)
{
	struct run *r = arg;
	struct apply *a = &r->apply;

	(void)text;
	if (d->type == DUMP_HEADER) {
		r->size_max = d->size;
		r->uid = (uint32_t)d->uid;
		r->gid = (uint32_t)d->gid;
		r->checks_modes = d->has & DUMP_IS_FIXED;
	} else if (d->type == DUMP_ENTRY) {
		add_stored(r, d);
	} else if (d->value.len && d->value.len < sizeof(a->digest)) {
		memcpy(a->digest, d->value.p, d->value.len);
	}
	return CLI_DONE;
}

/* Decide the attributes of a directory that exists on both sides. */
static int settle_directory(const struct apply *a, struct apply_node *n)
{
	struct entry *e = &n->local;

	if (!n->stored.kind && n->has_stored_entries && n->has_children) {
		n->stored = implicit;
		n->is_same = n->is_implicit = true;
	}
	if (!n->is_same)
		return CLI_DONE;
	e->mode |= n->stored.mode & S_ISGID; /* as chmod(1) preserves it */
	if (!n->is_fixed)
		return CLI_DONE;
	if (n->stored.mode & ~e->mode & 055)
		return bulk_fail(a->cli, tally_bytes_str(n->key), TALLY_EPERM,
		    "you may not change the mode of this directory, and it would expose what the source protects; "
		    "give either one the read and search permissions of the other");
	e->mode = n->stored.mode;
	return CLI_DONE;
}

static int check_size(const struct run *r, const struct apply_node *n)
{
	struct tally_errmsg msg;

	if (n->local.blob_size <= r->size_max || !apply_differs(&r->apply, n))
		return CLI_DONE;
	(void)tally_fail(&msg, 0,
	    "the file is too large: it has %" PRIu64
	    " bytes, and %s is %" PRIu64 "; %s",
	    n->local.blob_size,
	    n->local.is_blob ? "max_blob_size" : "max_value_size", r->size_max,
	    n->local.is_blob ? "raise that limit"
			     : "use a PREFIX below /blobs");
	return bulk_fail(
	    r->apply.cli, tally_bytes_str(n->key), TALLY_ETOOBIG, msg.text);
}

static int compare(struct run *r)
{
	struct apply *a = &r->apply;
	struct cli *c = a->cli;
	int status;

	r->local_count = a->count;
	cli_begin(c, "dump");
	call_put_text(&c->call, "prefix", a->prefix);
	cli_put_space(c, a->space);
	call_put_text(&c->call, "base", "true");
	status = bulk_fetch(c, on_record, r);
	if (status)
		return status;
	apply_sort(a);
	if (a->nodes->stored.kind && a->nodes->stored.kind != TALLY_KIND_DIR)
		return cli_fail(c, c->name, TALLY_ENOTDIR,
		    r->deletes
			? "this is not a directory; omit -r"
			: "the prefix is not a directory; remove it, or choose another");
	if (c->given[CLI_EXPECT] && strcmp(c->given[CLI_EXPECT], a->digest))
		return cli_fail(c, c->name, TALLY_ECOMPARE,
		    "the prefix has changed since the preview that --expect names; "
		    "nothing was applied, so review the differences again");
	for (struct apply_node *n = a->nodes;
	     !status && n < a->nodes + a->count; n++)
		status = n->local.kind == TALLY_KIND_DIR
			     ? settle_directory(a, n)
			     : check_size(r, n);
	return status;
}

/* --- Owners
 *
 * The daemon decides them, in fsm/undo/undo_tree.c or, for the cache, as for
 * any write. These functions apply the same rules for the preview. */

/* Set r->above. */
static int find_above(struct run *r)
{
	struct cli *c = r->apply.cli;
	struct tally_bytes path = tally_bytes_str(r->apply.nodes->key);
	int err;

	do {
		path.len = tally_path_parent(path);
		cli_begin(c, "fs_stat");
		cli_put_space(c, r->apply.space);
		call_put(&c->call, "path", path);
		cli_wait_begin(c);
		err = cli_request(c, NULL);
	} while (err == TALLY_ENOTFOUND && path.len);
	if (err)
		return cli_fail(c, c->name, err, c->response.error.text);
	if (cli_field_is(cli_json(c), "type", "dir"))
		r->above.kind = TALLY_KIND_DIR;
	r->above.mode =
	    (uint32_t)strtoul(cli_field(cli_json(c), "mode"), NULL, 8);
	r->above.gid = (uint32_t)json_get_u64(cli_json(c), "gid");
	return CLI_DONE;
}

/* Return the entry that n becomes. Its owner must have been settled. */
static struct entry outcome_of(const struct apply_node *n)
{
	struct entry e = n->local;

	e.mode |= n->inherits_setgid ? S_ISGID : 0;
	return e;
}

/* Return the entry from which a new one at n may inherit its group. */
static struct entry find_parent(const struct run *r, const struct apply_node *n)
{
	const struct apply *a = &r->apply;
	struct tally_bytes key = tally_bytes_str(n->key);

	while (n != a->nodes) {
		key.len = tally_path_parent(key);
		n = bsearch(
		    &key, a->nodes, a->count, sizeof(*n), on_compare_key);
		tally_assert(n);
		/* In the cache, a directory is stored before its entries. In
		 * one revision, they see only the state before it. */
		if (a->space == TALLY_SPACE_CACHE)
			return outcome_of(n);
		if (n->stored.kind)
			return n->stored;
	}
	return r->above;
}

static bool retains_owner(const struct run *r, const struct apply_node *n)
{
	if (!apply_differs(&r->apply, n))
		return true;
	if (n->stored.kind != n->local.kind || n->is_implicit)
		return false;
	if (n->local.kind == TALLY_KIND_DIR)
		return true;
	if (r->apply.space == TALLY_SPACE_CACHE)
		return n->local.kind == TALLY_KIND_FILE;
	if (!r->checks_modes || n->stored.uid == r->uid)
		return true;
	/* Another user's file is replaced, unless a write suffices. */
	return !n->is_fixed && n->stored.mode == n->local.mode;
}

static void settle_owner(const struct run *r, struct apply_node *n)
{
	struct entry dir;

	if (retains_owner(r, n)) {
		n->local.uid = n->stored.uid;
		n->local.gid = n->stored.gid;
		return;
	}
	n->local.uid = r->uid;
	n->local.gid = r->gid;
	dir = find_parent(r, n);
	if (dir.kind != TALLY_KIND_DIR || !(dir.mode & S_ISGID))
		return;
	n->local.gid = dir.gid;
	n->inherits_setgid = n->local.kind == TALLY_KIND_DIR;
}

static int settle_owners(struct run *r)
{
	struct apply *a = &r->apply;
	const int status =
	    retains_owner(r, a->nodes) ? CLI_DONE : find_above(r);

	for (size_t i = 0; !status && i < a->count; i++)
		if (a->nodes[i].local.kind)
			settle_owner(r, &a->nodes[i]);
	return status;
}

/* --- Output */

static int make_patch(
    struct apply *a, const struct apply_node *n, struct tally_buf *out)
{
	struct pair p = {.space = a->space,
	    .path = tally_bytes_str(n->key),
	    .has_old = n->stored.kind,
	    .has_new = n->local.kind,
	    .old = n->stored,
	    .new = outcome_of(n)};
	struct tally_buf value = tally_buf(TALLY_VALUE_HARD_MAX);
	int status = CLI_DONE;

	if (!n->is_same && !p.new.is_blob)
		status = apply_load(a, n, &value);
	if (n->is_same || !p.new.is_blob)
		p.new.value =
		    value.len ? tally_buf_bytes(&value) : tally_bytes_str("");
	if (!status)
		pair_patch(&p, out);
	tally_buf_fini(&value);
	return status;
}

static enum undo_action action_of(const struct apply_node *n)
{
	if (!n->stored.kind)
		return UNDO_ADD;
	return n->local.kind ? UNDO_CHANGE : UNDO_REMOVE;
}

static int show(struct run *r, const struct apply_node *n)
{
	static const char *const names[] = {[UNDO_ADD] = "add",
	    [UNDO_CHANGE] = "change",
	    [UNDO_REMOVE] = "remove"};
	const enum undo_action action = action_of(n);
	const enum tally_kind kind =
	    n->local.kind ? n->local.kind : n->stored.kind;
	const struct cli *c = r->apply.cli;
	struct tally_buf patch = tally_buf(SIZE_MAX);
	int status = CLI_DONE;

	r->counts[action]++;
	if (!c->given[CLI_NAME_STATUS])
		status = make_patch(&r->apply, n, &patch);
	if (c->given[CLI_JSON]) {
		json_object(&r->json, NULL);
		json_str(&r->json, "op", names[action]);
		json_str(&r->json, "type", tally_kind_name(kind));
		json_bytes(&r->json, "key", tally_bytes_str(n->key));
		if (patch.len)
			json_bytes(&r->json, "patch", tally_buf_bytes(&patch));
		json_end(&r->json);
	} else if (c->given[CLI_NAME_STATUS]) {
		(void)printf("%c ", " AMD"[action]);
		cli_print_entry(r->apply.space, tally_bytes_str(n->key));
		(void)puts(kind == TALLY_KIND_DIR ? "/" : "");
	} else {
		cli_print_patch(tally_buf_bytes(&patch));
	}
	tally_buf_fini(&patch);
	return status;
}

static uint64_t count_changes(const struct run *r)
{
	return r->counts[UNDO_ADD] + r->counts[UNDO_CHANGE] +
	       r->counts[UNDO_REMOVE];
}

/* Return the command that undoes a result, or "". */
static const char *undo_of(const struct run *r, const cJSON *result)
{
	if (!r->is_batched)
		return cli_field(result, "undo");
	return r->batches.undo ? r->batches.undo : "";
}

/* Warn if the history will not retain the change. */
static void check_history(struct apply *a)
{
	const struct tally_bytes top = tally_bytes_str(a->nodes->key);
	struct cli *c = a->cli;
	const cJSON *gap;
	bool is_lost;

	cli_begin(c, "history_status");
	if (cli_request(c, NULL)) {
		(void)fprintf(stderr,
		    "tally: warning: cannot check whether these changes can be reverted: %s\n",
		    c->response.error.text);
		return;
	}
	is_lost = cJSON_IsFalse(cJSON_GetObjectItem(cli_json(c), "enabled"));
	cJSON_ArrayForEach(gap, cJSON_GetObjectItem(cli_json(c), "gaps"))
	{
		const struct tally_bytes path =
		    tally_bytes_str(cli_field(gap, "path"));

		is_lost |= cli_flag(gap, "excluded") &&
			   (tally_path_within(top, path) ||
			       tally_path_within(path, top));
	}
	a->lacks_history = is_lost;
	if (is_lost)
		(void)fputs(
		    "tally: warning: the history is off or excludes entries of this prefix, "
		    "so changes to them cannot be reverted\n",
		    stderr);
}

/* result is the response to the commit, or NULL after a preview. */
static void put_result(struct run *r, const cJSON *result)
{
	struct json_writer *w = &r->json;

	json_bool(w, "dry_run", !result);
	json_str(w, "digest", r->apply.digest);
	json_u64(w, "added", r->counts[UNDO_ADD]);
	json_u64(w, "changed", r->counts[UNDO_CHANGE]);
	json_u64(w, "removed", r->counts[UNDO_REMOVE]);
	if (r->is_batched)
		json_bool(w, "batched", true);
	if (r->batches.last)
		json_u64(w, "revision", r->batches.last);
	else if (*cli_field(result, "revision"))
		json_u64(w, "revision", r->apply.cli->response.revision);
	if (*undo_of(r, result))
		json_str(w, "undo", undo_of(r, result));
}

static void print_result(const struct run *r, const cJSON *result)
{
	if (!count_changes(r)) {
		if (r->deletes)
			cli_report_nothing(r->apply.cli,
			    "no such directory, so nothing was deleted");
		else
			(void)puts(
			    "no changes: the prefix equals the directory");
		return;
	}
	if (result && r->apply.space == TALLY_SPACE_CACHE)
		(void)fputs("applied one at a time", stdout);
	else if (result && r->is_batched)
		(void)printf("applied as revisions %" PRIu64 "-%" PRIu64,
		    r->batches.first, r->batches.last);
	else if (result)
		(void)printf(
		    "applied as revision %s", cli_field(result, "revision"));
	else if (r->is_batched)
		(void)fputs("would apply in batches, not atomically", stdout);
	else
		(void)fputs("would apply", stdout);
	(void)printf(": %" PRIu64 " added, %" PRIu64 " changed, %" PRIu64
		     " removed\n",
	    r->counts[UNDO_ADD], r->counts[UNDO_CHANGE],
	    r->counts[UNDO_REMOVE]);
	if (!result)
		(void)printf("to confirm this comparison, add: --expect %s\n",
		    r->apply.digest);
	else if (*undo_of(r, result))
		cli_print_undo(r->apply.cli, undo_of(r, result));
	else if (r->apply.space == TALLY_SPACE_CACHE)
		(void)puts(
		    "this cannot be undone, because the cache has no history");
	else
		(void)puts(
		    "this cannot be undone, because the history has not retained all of it; "
		    "`tally revert PATH` shows what it can bring back");
}

/* --- The command */

/* An empty directory may be a volume that is not mounted. */
static int check_not_empty(const struct apply *a)
{
	for (size_t i = 0; i < a->count; i++)
		if (a->nodes[i].local.kind &&
		    a->nodes[i].local.kind != TALLY_KIND_DIR)
			return CLI_DONE;
	if (a->cli->given[CLI_ALLOW_EMPTY] ||
	    (!a->nodes->has_stored_entries && a->nodes->has_children))
		return CLI_DONE;
	return cli_fail(a->cli, a->cli->args[0], TALLY_EINVAL,
	    "the directory is empty or has no files, so nothing was applied; "
	    "add --allow-empty if the prefix is to have none");
}

static int prepare(struct run *r)
{
	struct apply *a = &r->apply;
	const struct cli *c = a->cli;
	int status = CLI_DONE;

	if (r->deletes)
		(void)apply_add(
		    a, tally_memdup(a->prefix, strlen(a->prefix) - 1));
	else
		status = apply_source_open(a, c->args[0]);
	if (status || (status = compare(r)) ||
	    (!r->deletes && (status = check_not_empty(a))))
		return status;
	if (!c->given[CLI_NAME_STATUS] && (status = settle_owners(r)))
		return status;
	json_array(&r->json, "changes");
	for (size_t i = 0; !status && i < a->count; i++)
		if (apply_differs(a, &a->nodes[i]))
			status = show(r, &a->nodes[i]);
	json_end(&r->json);
	if (status)
		return status;
	if (fflush(stdout) != 0 || ferror(stdout))
		return CLI_REFUSED; /* cli_run reports it */
	if (count_changes(r) && a->space != TALLY_SPACE_CACHE)
		check_history(a);
	return c->given[CLI_CHECK] ? apply_check(a) : CLI_DONE;
}

/* A refusal that can be foreseen deletes nothing. */
static int delete_in_batches(struct run *r, bool commits)
{
	int status = apply_preview_batches(&r->apply);

	if (status || !commits)
		return status;
	status = apply_delete_batches(&r->apply, &r->batches);
	r->counts[UNDO_REMOVE] = r->batches.removed;
	return status;
}

static int perform(struct run *r)
{
	struct cli *c = r->apply.cli;
	const bool commits = c->given[CLI_YES] && !c->given[CLI_DRY_RUN];
	int status;

	cli_document_begin(&r->json);
	status = prepare(r);
	r->is_batched = r->deletes && r->apply.space != TALLY_SPACE_CACHE &&
			apply_needs_batches(&r->apply);
	if (!status && r->is_batched)
		status = delete_in_batches(r, commits);
	else if (!status && commits)
		status = apply_send(&r->apply);
	else if (!status && count_changes(r))
		status = apply_preview(&r->apply);
	if (!status && c->given[CLI_JSON]) {
		put_result(r, commits ? cli_json(c) : NULL);
		status = cli_document_print(c, &r->json);
	} else {
		tally_buf_fini(r->json.buf);
		free(r->json.buf);
		if (!status)
			print_result(r, commits ? cli_json(c) : NULL);
	}
	if (status || commits || c->given[CLI_DRY_RUN] || !count_changes(r))
		return status;
	(void)fflush(stdout);
	(void)cli_fail(c, c->cmd->name, TALLY_EINVAL,
	    "this was a preview, and nothing has changed; add --yes to confirm");
	return CLI_USAGE;
}

static int start(struct cli *c, bool deletes)
{
	struct run r = {
	    .apply = {.cli = c, .space = bulk_space(c), .top.fd = -1},
	    .deletes = deletes};
	const char *digest = c->given[CLI_EXPECT];
	struct apply *a = &r.apply;
	int status;

	if (!*c->path)
		return cli_misuse(c, c->cmd->name,
		    "name a directory below the top of the store");
	if (c->given[CLI_LINKS] &&
	    op_choice("follow|keep", tally_bytes_str(c->given[CLI_LINKS])) < 0)
		return cli_misuse(c, "--links", "expected follow or keep");
	if (digest && (strlen(digest) != DIGEST_DIGITS ||
			  digest[strspn(digest, "0123456789abcdef")]))
		return cli_misuse(c, "--expect",
		    "expected the hexadecimal digest that a preview prints");
	a->prefix = bulk_directory(c);
	if (!a->prefix)
		return CLI_USAGE;
	status = perform(&r);
	apply_source_close(a);
	free(a->prefix);
	free(r.batches.undo);
	return status;
}

int cli_apply(struct cli *c)
{
	const int status = bulk_check_order(c, 0, true);

	return status ? status : start(c, false);
}

static int delete_entry(struct cli *c)
{
	const int status = cli_execute(c);

	if (!status && cli_field_is(cli_json(c), "version", "0"))
		cli_report_nothing(c, "not found, so it was not deleted");
	return status;
}

int cli_delete(struct cli *c)
{
	if (!c->given[CLI_RECURSIVE])
		return c->given[CLI_YES] || c->given[CLI_DRY_RUN] ||
			       c->given[CLI_EXPECT]
			   ? cli_misuse(c, c->cmd->name,
				 "--yes, --dry-run and --expect require -r")
			   : delete_entry(c);
	if (c->given[CLI_ID])
		return cli_misuse(c, "--id", "cannot be combined with -r");
	c->given[CLI_NAME_STATUS] = "";
	return start(c, true);
}
