// SPDX-License-Identifier: Apache-2.0
/* The commands history, diff and backup diff, which fetch their output in
 * pages. Notices go to standard error, so that scripts can read the rest. */
#include <config.h>

#include "cli/columns.h"

#include <ctype.h>
#include <inttypes.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/hash.h"
#include "cli/backup/restore.h"
#include "wire/path.h"
#include "wire/api/point.h"

/* The exit statuses of diff(1). */
enum { DIFF_DIFFERENT = 1, DIFF_TROUBLE = 2 };
enum { PATHS_SHOWN = 5 };   /* of one edit, in a table */
enum { RECENT_SHOWN = 40 }; /* edits, besides the first */

struct pager {
	const char *list; /* the member that holds the items */
	void (*print_notices)(struct cli *c); /* of the first page; optional */
	int (*print_item)(
	    struct cli *c, const struct pager *p, const cJSON *item);
	void (*advance)(struct cli *c); /* make c->call get the next page */
	struct columns *table;          /* that print_item fills; optional */
};

static const cJSON *member(struct cli *c, const char *name)
{
	return cJSON_GetObjectItem(cli_json(c), name);
}

/* Set an argument of the next request from a member of the last response. */
static void copy_member(struct cli *c, const char *arg, const char *name)
{
	call_put_text(&c->call, arg, cli_field(cli_json(c), name));
}

/* Print the page in the last response and all that follow. */
static int print_pages(struct cli *c, const struct pager *p)
{
	const bool is_text = !c->given[CLI_JSON];
	const cJSON *item;
	int status = CLI_DONE;

	if (is_text && p->print_notices && cli_json(c))
		p->print_notices(c);
	while (!status) {
		if (!cli_json(c))
			return cli_fail(c, NULL, TALLY_EIO,
			    "the response is not valid JSON");
		cJSON_ArrayForEach(item, member(c, p->list))
		{
			if (is_text && !status)
				status = p->print_item(c, p, item);
		}
		if (!is_text)
			status = cli_print_response(c);
		if (p->table)
			columns_flush(p->table);
		if (status || !cJSON_IsTrue(member(c, "more")))
			break;
		p->advance(c);
		status = cli_send(c, NULL);
	}
	return status;
}

/* Append a path, escaped so that it stays on its line. */
static void put_path(const cJSON *item, const char *name, struct tally_buf *out)
{
	struct tally_buf path = tally_buf(CLI_NAME_MAX);

	(void)cli_json_name(item, name, 0, &path);
	cli_escape(tally_buf_bytes(&path), out);
	if (path.len && path.p[path.len - 1] != '/' &&
	    cli_field_is(item, "kind", tally_kind_name(TALLY_KIND_DIR)))
		tally_buf_str(out, "/");
	tally_buf_fini(&path);
}

static void print_path(FILE *f, const cJSON *item, const char *name)
{
	struct tally_buf text = tally_buf(SIZE_MAX);

	put_path(item, name, &text);
	(void)fwrite(text.p, 1, text.len, f);
	tally_buf_fini(&text);
}

/* Print the patch of an item. On a terminal, escape its control characters. */
static void print_patch(const cJSON *item)
{
	struct tally_buf patch = tally_buf(SIZE_MAX);

	(void)cli_json_member(item, "patch", &patch);
	cli_print_patch(tally_buf_bytes(&patch));
	tally_buf_fini(&patch);
}

static void print_gaps(struct cli *c)
{
	const cJSON *gap;

	cJSON_ArrayForEach(gap, member(c, "gaps"))
	{
		(void)fputs("tally: ", stderr);
		print_path(stderr, gap, "path");
		if (cli_field_is(gap, "until_revision", ""))
			(void)fputs(
			    " is left out: it is excluded from the history\n",
			    stderr);
		else
			(void)fprintf(stderr,
			    " is left out up to revision %s: its history was purged or not recorded\n",
			    cli_field(gap, "until_revision"));
	}
}

/* --- history */

static void print_beginning(struct cli *c)
{
	const cJSON *page = cli_json(c);

	if (cJSON_HasObjectItem(
		cJSON_GetArrayItem(member(c, "versions"), 0), "inherited"))
		(void)fprintf(stderr,
		    "tally: this cluster's history begins after revision %s (%s); "
		    "earlier changes are listed as far as the archive of its ancestors has them\n",
		    cli_field(page, "oldest_revision"),
		    cli_field(page, "oldest_time"));
	else if (cJSON_IsTrue(member(c, "truncated")))
		(void)fprintf(stderr,
		    "tally: the listing begins after revision %s (%s); earlier changes are not retained\n",
		    cli_field(page, "oldest_revision"),
		    cli_field(page, "oldest_time"));
	else if (cli_field_is(page, "since_revision", "0"))
		(void)fprintf(stderr,
		    "tally: the listing begins at the creation of the cluster (revision 0, %s)\n",
		    cli_field(page, "oldest_time"));
	print_gaps(c);
}

static void put_change(const cJSON *item, struct tally_buf *out)
{
	if (cli_field_is(item, "op", "rename")) {
		put_path(item, "from", out);
		tally_buf_str(out, " -> ");
	}
	put_path(item, "path", out);
	if (!cli_field_is(item, "entries", ""))
		tally_buf_printf(out, " (%s %s)", cli_field(item, "entries"),
		    cli_field_is(item, "entries", "1") ? "entry" : "entries");
}

/* The changes of an edit name their operations if these differ. */
static void put_subject(const cJSON *item, bool is_brief, struct tally_buf *out)
{
	const char *op = cli_field(item, "op");
	double rest = cli_number(item, "total");
	const bool is_mixed = cli_field_is(item, "op", "edit");
	const cJSON *change;
	int shown = 0;

	cJSON_ArrayForEach(change, cJSON_GetObjectItem(item, "changes"))
	{
		if (is_brief && shown == PATHS_SHOWN)
			break;
		tally_buf_str(out, shown++ ? ", " : "");
		if (is_mixed && !cli_field_is(change, "op", op))
			tally_buf_printf(
			    out, "%s ", op = cli_field(change, "op"));
		put_change(change, out);
		rest--;
	}
	if (!shown)
		put_change(item, out);
	else if (rest > 0)
		tally_buf_printf(out, " and %s%.0f more",
		    cJSON_HasObjectItem(item, "partial") ? "over " : "", rest);
	if (!cli_field_is(item, "cause", ""))
		tally_buf_printf(out, " (%s)", cli_field(item, "cause"));
}

static void advance_history(struct cli *c)
{
	copy_member(c, "cursor", "cursor");
	copy_member(c, "until", "until_revision");
}

/* Prepare sub to list a part of the history at c's path, on c's connection, so
 * that the response in c stays valid. The caller calls end_listing. */
static void begin_listing(
    const struct cli *c, uint64_t after, uint64_t until, struct cli *sub)
{
	*sub = (struct cli){.cmd = c->cmd, .t = c->t, .subject = c->subject};
	sub->given[CLI_TIMEOUT] = c->given[CLI_TIMEOUT];
	sub->given[CLI_JSON] = c->given[CLI_JSON];
	cli_begin(sub, "history");
	cli_put_space(sub, c->call.space ? c->call.space : c->shorthand);
	if (c->path && *c->path)
		call_put_text(&sub->call, "key", c->path);
	call_put_number(&sub->call, "after", after);
	call_put_number(&sub->call, "until", until);
}

static void end_listing(struct cli *sub)
{
	sub->t = NULL;
	cli_fini(sub);
}

static int request_page(struct cli *sub)
{
	cli_wait_begin(sub);
	return cli_request(sub, NULL);
}

static int status_of(struct cli *sub, int err)
{
	return err ? cli_fail(sub, sub->subject, err, sub->response.error.text)
		   : CLI_DONE;
}

static void put_operation(const cJSON *change, struct tally_buf *out)
{
	tally_buf_printf(
	    out, "%s%s ", out->len ? ", " : "", cli_field(change, "op"));
	put_change(change, out);
}

/* Append the changes that a brief row stands for. This modifies the row. */
static void put_run(cJSON *row, struct tally_buf *out)
{
	cJSON *also = cJSON_GetObjectItem(row, "also");

	put_operation(row, out);
	cJSON_DeleteItemFromObject(row, "path_base64");
	while (also && also->child) {
		cJSON_DeleteItemFromObject(row, "path");
		(void)cJSON_AddItemToObject(
		    row, "path", cJSON_DetachItemFromArray(also, 0));
		put_operation(row, out);
	}
}

static bool lacks_changes(const cJSON *edit)
{
	return cJSON_HasObjectItem(edit, "partial") ||
	       cJSON_GetArraySize(cJSON_GetObjectItem(edit, "changes")) <
		   cli_number(edit, "total");
}

/* Like put_subject, for an edit that is too large for one response. */
static int put_large_subject(
    const struct cli *c, const cJSON *edit, struct tally_buf *out)
{
	cJSON *row;
	struct cli sub;
	int status;

	begin_listing(c, json_get_u64(edit, "first_revision") - 1,
	    json_get_u64(edit, "revision"), &sub);
	call_put_text(&sub.call, "all", "true");
	call_put_text(&sub.call, "brief", "true");
	if (json_get_str(edit, "author"))
		call_put_text(
		    &sub.call, "author", json_get_str(edit, "author"));
	for (;;) {
		status = status_of(&sub, request_page(&sub));
		cJSON_ArrayForEach(row, member(&sub, "versions"))
		    put_run(row, out);
		if (status || !cJSON_IsTrue(member(&sub, "more")))
			break;
		advance_history(&sub);
	}
	if (!cli_field_is(edit, "cause", ""))
		tally_buf_printf(out, " (%s)", cli_field(edit, "cause"));
	end_listing(&sub);
	return status;
}

static int print_change(struct cli *c, const struct pager *p, const cJSON *item)
{
	const bool is_edit = cJSON_HasObjectItem(item, "revisions");
	const cJSON *change, *changes = cJSON_GetObjectItem(item, "changes");
	struct tally_buf subject = tally_buf(SIZE_MAX);
	int status = CLI_DONE;

	if (!p->table && is_edit && lacks_changes(item))
		status = put_large_subject(c, item, &subject);
	else
		put_subject(item, p->table != NULL, &subject);
	if (p->table) {
		columns_add_members(p->table, item,
		    is_edit ? "revisions|time|op|author"
			    : "revision|time|op|author");
		columns_add(p->table, tally_buf_bytes(&subject));
	} else {
		(void)printf("%s %s %s %s %.*s\n",
		    cli_field(item, is_edit ? "revisions" : "revision"),
		    cli_field(item, "time"), cli_field(item, "op"),
		    cli_field(item, "author"), (int)subject.len,
		    (const char *)subject.p);
		print_patch(item);
		cJSON_ArrayForEach(change, changes) print_patch(change);
	}
	if (cJSON_HasObjectItem(item, "patches_omitted"))
		(void)fprintf(stderr,
		    "tally: the edit %s is too large for all its diffs; use --all or `tally diff`\n",
		    cli_field(item, "revisions"));
	tally_buf_fini(&subject);
	return status;
}

/* Returns the index of the item to drop from a list that is too long. */
typedef int drop_fn(const cJSON *list);

static int oldest_item(const cJSON *list)
{
	(void)list;
	return 0;
}

/* Read the remaining pages, and replace cli_json with a single page that has
 * the notices of the first and --limit changes of all. */
static int limit_changes(struct cli *c, drop_fn *choose)
{
	cJSON *page = cJSON_Duplicate(cli_json(c), true);
	cJSON *kept = cJSON_GetObjectItem(page, "versions");
	const cJSON *item;
	int status = CLI_DONE;

	while (!status) {
		if (!kept || !member(c, "versions")) {
			status = cli_fail(c, NULL, TALLY_EIO,
			    "the response is not valid JSON");
			break;
		}
		for (uint64_t n = (uint64_t)cJSON_GetArraySize(kept);
		     n > c->number[CLI_LIMIT]; n--)
			cJSON_DeleteItemFromArray(kept, choose(kept));
		if (!cJSON_IsTrue(member(c, "more")))
			break;
		advance_history(c);
		if (!(status = cli_send(c, NULL)))
			cJSON_ArrayForEach(item, member(c, "versions"))(void)
			    cJSON_AddItemToArray(
				kept, cJSON_Duplicate(item, true));
	}
	if (cJSON_HasObjectItem(page, "more"))
		(void)cJSON_ReplaceItemInObject(
		    page, "more", cJSON_CreateFalse());
	cJSON_DeleteItemFromObject(page, "cursor");
	cJSON_Delete(c->json);
	c->json = page;
	return status;
}

/* --- the last rows
 *
 * A node lists only forwards. The client therefore counts the rows in ranges of
 * revisions from the end, and then lists from where enough of them remain. A
 * range cuts the edits at its ends, so the counts are estimates, and none of
 * those rows is printed. */

static void copy_argument(
    const struct cli *c, const char *name, struct cli *sub)
{
	if (call_get(&c->call, name))
		call_put_text(&sub->call, name, call_get(&c->call, name));
	else
		call_unset(&sub->call, name);
}

static uint64_t rows_of(struct cli *c)
{
	return (uint64_t)cJSON_GetArraySize(member(c, "versions"));
}

/* Count the rows of the revisions (low, high], but stop once there are max. */
static int count_rows(
    struct cli *sub, uint64_t low, uint64_t high, uint64_t max, uint64_t *out)
{
	call_unset(&sub->call, "cursor");
	call_put_number(&sub->call, "after", low);
	call_put_number(&sub->call, "until", high);
	for (*out = 0; *out < max; advance_history(sub)) {
		int err;

		call_put_number(&sub->call, "limit", max - *out);
		err = request_page(sub);
		if (err)
			return err;
		*out += rows_of(sub);
		if (!cJSON_IsTrue(member(sub, "more")))
			break;
	}
	return 0;
}

/* Lower *after past at least this many rows, or else to floor. Ranges grow
 * while they are sparse, and one that has far too many rows is bisected. */
static int step_back(
    const struct cli *c, uint64_t floor, uint64_t rows, uint64_t *after)
{
	const uint64_t too_many = 2 * rows + 1;
	uint64_t span = rows, found = 0, count;
	bool is_bisecting = false;
	struct cli sub;
	int err = 0, status;

	begin_listing(c, floor, *after, &sub);
	copy_argument(c, "author", &sub);
	call_put_text(
	    &sub.call, call_is_true(&c->call, "all") ? "all" : "brief", "true");
	while (!err && found < rows && floor < *after) {
		const uint64_t low = *after - MIN(span, *after - floor);

		span = *after - low;
		err = count_rows(&sub, low, *after, too_many, &count);
		if (count >= too_many && span > 1) {
			is_bisecting = true;
			floor = low;
		} else {
			found += count;
			*after = low;
		}
		span = is_bisecting ? (*after - floor + 1) / 2
				    : 4 * MIN(span, UINT64_MAX / 4);
	}
	/* That range was trimmed meanwhile, or lost in a recovery. The listing
	 * reports this if it matters. */
	if (err == TALLY_ERANGE) {
		*after = floor;
		err = 0;
	}
	status = status_of(&sub, err);
	end_listing(&sub);
	return status;
}

/* Resolve the points of c's listing and get its notices, in a page without
 * rows. */
static int fetch_empty_page(const struct cli *c, struct cli *sub)
{
	begin_listing(c, 0, 0, sub);
	copy_argument(c, "since", sub);
	copy_argument(c, "after", sub);
	copy_argument(c, "until", sub);
	call_put_number(&sub->call, "max_start", 0);
	/* This omits the changes in the archive of an ancestor. */
	call_put_text(&sub->call, "patch", "true");
	return cli_send(sub, NULL);
}

/* Fill the page in head with the last --limit rows that start after
 * a revision. */
static int fill_page(const struct cli *c, uint64_t after, struct cli *head)
{
	const bool is_all = call_is_true(&c->call, "all");
	struct cli sub;
	int status;

	begin_listing(c,
	    is_all ? after : json_get_u64(cli_json(head), "since_revision"),
	    json_get_u64(cli_json(head), "until_revision"), &sub);
	sub.number[CLI_LIMIT] = c->number[CLI_LIMIT];
	copy_argument(c, "author", &sub);
	copy_argument(c, "all", &sub);
	copy_argument(c, "patch", &sub);
	if (!is_all)
		call_put_number(&sub.call, "min_start", after + 1);
	status = cli_send(&sub, NULL);
	if (!status)
		status = limit_changes(&sub, oldest_item);
	if (!status)
		(void)cJSON_ReplaceItemInObject(head->json, "versions",
		    cJSON_DetachItemFromObject(sub.json, "versions"));
	end_listing(&sub);
	return status;
}

/* Replace cli_json with one page that has the last --limit rows
 * of c's listing. */
static int fetch_last_rows(struct cli *c)
{
	const uint64_t limit = c->number[CLI_LIMIT];
	struct cli head;
	int status = fetch_empty_page(c, &head);
	const uint64_t floor = json_get_u64(cli_json(&head), "since_revision");
	uint64_t after = json_get_u64(cli_json(&head), "until_revision");

	for (uint64_t rows = limit; !status && rows_of(&head) < limit;
	     rows *= 2) {
		rows = MIN(rows, UINT32_MAX);
		/* The oldest row may be the end of an edit that
		 * starts earlier. */
		status = step_back(c, floor, rows + 1, &after);
		if (status || after <= floor)
			break;
		status = fill_page(c, after, &head);
	}
	cJSON_Delete(c->json);
	c->json = head.json;
	head.json = NULL;
	end_listing(&head);
	if (status || (c->json && rows_of(c) == limit))
		return status;
	/* The whole listing is short, or begins in the archive
	 * of an ancestor. */
	status = cli_send(c, NULL);
	return status ? status : limit_changes(c, oldest_item);
}

/* In a pipe the history is a log, with exactly one line per edit. */
int cli_history(struct cli *c)
{
	struct pager pager = {.list = "versions",
	    .print_notices = print_beginning,
	    .print_item = print_change,
	    .advance = advance_history};
	struct columns table;
	int status =
	    c->given[CLI_LIMIT] ? fetch_last_rows(c) : cli_send(c, NULL);
	const bool wants_rows = !c->given[CLI_LIMIT] || c->number[CLI_LIMIT];
	const bool is_empty = !status && wants_rows && !rows_of(c) &&
			      !cJSON_IsTrue(member(c, "more"));

	columns_begin(&table, "revision|time|operation|author|path");
	if (isatty(STDOUT_FILENO) && !c->given[CLI_JSON] &&
	    !call_is_true(&c->call, "patch"))
		pager.table = &table;
	if (!status && c->given[CLI_LIMIT] && c->given[CLI_JSON])
		cli_print_json(cli_json(c));
	else if (!status)
		status = print_pages(c, &pager);
	columns_fini(&table);
	if (is_empty)
		cli_report_nothing(c, "no changes were found");
	return status;
}

static void print_choice(
    const struct cli *c, const cJSON *recent, const cJSON *edit)
{
	struct tally_buf text = tally_buf(SIZE_MAX);

	put_subject(edit, true, &text);
	(void)printf("%s %s %s %s %.*s\n", cli_field(edit, "revisions"),
	    cli_field(edit, "time"), cli_field(edit, "op"),
	    cli_field(edit, "author"), (int)text.len, (const char *)text.p);
	tally_buf_reset(&text);
	(void)cli_json_member(recent, "command", &text);
	tally_buf_printf(&text, " --since %" PRIu64 " --yes",
	    json_get_u64(edit, "first_revision") - 1);
	cli_print_command(
	    c, "  to return to before it", tally_buf_bytes(&text));
	tally_buf_fini(&text);
}

/* Return a hash of an edit's operation and paths. */
static uint64_t hash_action(const cJSON *edit)
{
	struct tally_buf text = tally_buf(SIZE_MAX);
	uint64_t hash;

	tally_buf_printf(&text, "%s ", cli_field(edit, "op"));
	put_subject(edit, true, &text);
	hash = tally_hash(tally_buf_bytes(&text));
	tally_buf_fini(&text);
	return hash;
}

/* Drop the oldest edit of the most frequent action, so that heartbeats do not
 * displace the mistake. */
static int most_repeated_edit(const cJSON *list)
{
	uint64_t actions[RECENT_SHOWN + 1];
	int count = 0, chosen = 0, most = 0;

	for (const cJSON *e = list->child; e && count <= RECENT_SHOWN;
	     e = e->next)
		actions[count++] = hash_action(e);
	for (int i = 0; i < count; i++) {
		int repeats = 0;

		for (int j = i + 1; j < count; j++)
			repeats += actions[j] == actions[i];
		if (repeats > most) {
			most = repeats;
			chosen = i;
		}
	}
	return chosen;
}

int cli_print_recent_edits(const struct cli *c, const cJSON *recent)
{
	const cJSON *edit;
	struct cli sub;
	uint64_t first = 0;
	int status;

	begin_listing(c, json_get_u64(recent, "since_revision"),
	    json_get_u64(recent, "until_revision"), &sub);
	sub.number[CLI_LIMIT] = RECENT_SHOWN;
	status = cli_send(&sub, NULL);
	edit = cJSON_GetArrayItem(member(&sub, "versions"), 0);
	if (edit) {
		first = json_get_u64(edit, "revision");
		print_choice(c, recent, edit);
	}
	if (!status)
		status = limit_changes(&sub, most_repeated_edit);
	edit = cJSON_GetArrayItem(member(&sub, "versions"), 0);
	if (edit && json_get_u64(edit, "revision") == first)
		edit = edit->next;
	for (; edit; edit = edit->next)
		print_choice(c, recent, edit);
	if (cJSON_GetArraySize(member(&sub, "versions")) == RECENT_SHOWN)
		(void)puts("(`tally history` lists any edits in between)");
	end_listing(&sub);
	return status;
}

/* --- diff */

/* Any page of a diff may report contents that have expired. */
static void print_diff_warning(struct cli *c)
{
	const char *text = cli_field(cli_json(c), "warning");

	if (*text && !c->given[CLI_JSON])
		(void)cli_fail(c, "warning", TALLY_ERANGE, text);
}

static void print_diff_notices(struct cli *c)
{
	if (cli_field_is(cli_json(c), "from", "0"))
		(void)fputs(
		    "tally: the comparison begins at the creation of the cluster (revision 0), when it was empty\n",
		    stderr);
	print_gaps(c);
}

static int print_difference(
    struct cli *c, const struct pager *p, const cJSON *item)
{
	(void)c;
	(void)p;
	print_patch(item);
	return CLI_DONE;
}

static int print_name_status(
    struct cli *c, const struct pager *p, const cJSON *item)
{
	(void)c;
	(void)p;
	(void)printf("%c ", toupper(*cli_field(item, "change")));
	print_path(stdout, item, "path");
	(void)putchar('\n');
	return CLI_DONE;
}

static void advance_diff(struct cli *c)
{
	print_diff_warning(c);
	copy_member(c, "cursor", "cursor");
	copy_member(c, "from", "from");
	copy_member(c, "to", "to");
}

static int refuse_point_or_path(const struct cli *c)
{
	struct tally_errmsg msg;

	(void)tally_fail(&msg, 0,
	    "this is both a point and a path; write `%s /` for the point, or `%s/` for the path",
	    c->args[1], c->args[1]);
	return cli_misuse(c, c->args[1], msg.text);
}

/* In `diff POINT WORD`, the word may be a point, a path or both. The last
 * response is for the reading that its form suggests. */
static int resolve_second_operand(struct cli *c)
{
	const bool is_brief = call_is_true(&c->call, "name_status");
	const bool is_path = !cJSON_IsFalse(member(c, "exists"));
	const char *word = c->args[1];
	int err;

	if (c->n_args != 2 || strchr(word, '/'))
		return CLI_DONE;
	if (call_is_point(tally_bytes_str(word)))
		return cli_is_entry(c, word) ? refuse_point_or_path(c)
					     : CLI_DONE;
	cli_begin(c, "diff");
	cli_put_space(c, c->shorthand);
	call_put_text(&c->call, "from", c->args[0]);
	call_put_text(&c->call, "name_status", is_brief ? "true" : "false");
	call_put_text(&c->call, "to", word);
	err = cli_request(c, NULL);
	if (is_path && !err)
		return refuse_point_or_path(c);
	if (is_path || (err == TALLY_EINVAL &&
			   strstr(c->response.error.text, POINT_SYNTAX))) {
		cli_put_space(c, c->space);
		call_put_text(&c->call, "to", "now");
		call_put_text(&c->call, "path", word);
	}
	return cli_send(c, NULL);
}

int cli_diff(struct cli *c)
{
	const struct pager pager = {.list = "changes",
	    .print_notices = print_diff_notices,
	    .print_item = call_is_true(&c->call, "name_status")
			      ? print_name_status
			      : print_difference,
	    .advance = advance_diff};
	bool differs;
	int status;

	c->subject = "diff";
	status = cli_send(c, NULL);
	if (!status)
		status = resolve_second_operand(c);
	if (!status && cJSON_IsFalse(member(c, "exists")) &&
	    !cJSON_GetArraySize(member(c, "changes"))) {
		if (!c->given[CLI_JSON])
			print_gaps(c);
		status = cli_fail(c, c->name, TALLY_ENOTFOUND,
		    "the path does not exist at either point");
	}
	differs = !status && cJSON_GetArraySize(member(c, "changes"));
	if (!status)
		status = print_pages(c, &pager);
	if (!status)
		print_diff_warning(c);
	if (!status && (fflush(stdout) != 0 || ferror(stdout)))
		return DIFF_TROUBLE; /* cli_run reports it */
	if (status)
		return status == CLI_REFUSED ? DIFF_TROUBLE : status;
	return differs ? DIFF_DIFFERENT : CLI_DONE;
}

/* --- backup diff */

/* "latest" must mean the same backup in every request. */
static void pin_backups(struct cli *c)
{
	copy_member(c, "old", "old");
	copy_member(c, "new", "new");
}

static void advance_backups(struct cli *c)
{
	const cJSON *changes = member(c, "changes");
	struct tally_buf path = tally_buf(TALLY_PATH_MAX);

	(void)cli_json_member(
	    cJSON_GetArrayItem(changes, cJSON_GetArraySize(changes) - 1),
	    "path", &path);
	call_put(&c->call, "after", tally_buf_bytes(&path));
	tally_buf_fini(&path);
	pin_backups(c);
}

int cli_backup_diff(struct cli *c)
{
	static const struct pager pager = {.list = "changes",
	    .print_item = print_name_status,
	    .advance = advance_backups};
	int status;

	cli_put_backup_name(c, "old");
	cli_put_backup_name(c, "new");
	status = cli_send(c, NULL);
	if (status || (status = print_pages(c, &pager)))
		return status;
	pin_backups(c);
	call_put_text(&c->call, "after", "");
	call_put_text(&c->call, "blobs", "true");
	status = cli_send(c, NULL);
	return status ? status : print_pages(c, &pager);
}
