// SPDX-License-Identifier: Apache-2.0
/* The commands history, diff and backup diff, which fetch their output in
 * pages. Notices go to standard error, so that scripts can read the rest. */
#include <config.h>

#include "cli/cli.h"

#include <ctype.h>
#include <string.h>
#include <unistd.h>

#include "wire/path.h"
#include "wire/point.h"

/* The exit statuses of diff(1). */
enum { DIFF_DIFFERENT = 1, DIFF_TROUBLE = 2 };

struct pager {
	const char *list; /* the member that holds the items */
	void (*print_notices)(struct cli *c); /* of the first page; optional */
	void (*print_item)(struct cli *c, const cJSON *item);
	void (*advance)(struct cli *c); /* make c->call get the next page */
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
		if (is_text)
			cJSON_ArrayForEach(item, member(c, p->list))
			    p->print_item(c, item);
		else
			status = cli_print_response(c);
		if (status || !cJSON_IsTrue(member(c, "more")))
			break;
		p->advance(c);
		status = cli_send(c, NULL);
	}
	return status;
}

static bool field_is(const cJSON *object, const char *name, const char *text)
{
	return strcmp(cli_field(object, name), text) == 0;
}

/* Print a path, escaped so that it stays on its line. */
static void print_path(FILE *f, const cJSON *item, const char *name)
{
	struct tally_buf path, text;

	tally_buf_init(&path, TALLY_PATH_MAX);
	tally_buf_init(&text, SIZE_MAX);
	(void)cli_json_member(item, name, &path);
	cli_escape(tally_buf_bytes(&path), &text);
	if (!path.len ||
	    field_is(item, "kind", tally_kind_name(TALLY_KIND_DIR)))
		tally_buf_str(&text, "/");
	(void)fwrite(text.p, 1, text.len, f);
	tally_buf_fini(&path);
	tally_buf_fini(&text);
}

/* Print the patch of an item. On a terminal, escape its control characters. */
static void print_patch(const cJSON *item)
{
	struct tally_buf patch;

	tally_buf_init(&patch, SIZE_MAX);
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
		if (field_is(gap, "until_revision", ""))
			(void)fputs(" is left out: it is excluded from the "
				    "history\n",
			    stderr);
		else
			(void)fprintf(stderr,
			    " is left out up to revision %s: its history was "
			    "purged or not recorded\n",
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
		    "tally: this cluster's history begins after revision %s "
		    "(%s); "
		    "earlier changes are listed as far as the archive of its "
		    "ancestors has them\n",
		    cli_field(page, "oldest_revision"),
		    cli_field(page, "oldest_time"));
	else if (cJSON_IsTrue(member(c, "truncated")))
		(void)fprintf(stderr,
		    "tally: the listing begins after revision %s (%s); earlier "
		    "changes are not retained\n",
		    cli_field(page, "oldest_revision"),
		    cli_field(page, "oldest_time"));
	else if (field_is(page, "since_revision", "0"))
		(void)fprintf(stderr,
		    "tally: the listing begins at the creation of the cluster "
		    "(revision 0, %s)\n",
		    cli_field(page, "oldest_time"));
	print_gaps(c);
}

static void print_change(struct cli *c, const cJSON *item)
{
	(void)c;
	(void)printf("%s %s %s %s ", cli_field(item, "revision"),
	    cli_field(item, "time"), cli_field(item, "op"),
	    cli_field(item, "author"));
	if (field_is(item, "op", "rename")) {
		print_path(stdout, item, "from");
		(void)fputs(" -> ", stdout);
	}
	print_path(stdout, item, "path");
	if (field_is(item, "space", "blobs"))
		(void)fputs(" (blob)", stdout);
	if (!field_is(item, "entries", ""))
		(void)printf(" (%s %s)", cli_field(item, "entries"),
		    field_is(item, "entries", "1") ? "entry" : "entries");
	if (!field_is(item, "cause", ""))
		(void)printf(" (%s)", cli_field(item, "cause"));
	(void)putchar('\n');
	print_patch(item);
}

static void advance_history(struct cli *c)
{
	copy_member(c, "cursor", "cursor");
	copy_member(c, "until", "until_revision");
}

int cli_history(struct cli *c)
{
	static const struct pager pager = {
	    "versions", print_beginning, print_change, advance_history};
	const int status = cli_send(c, NULL);

	return status ? status : print_pages(c, &pager);
}

/* --- diff */

static void print_diff_notices(struct cli *c)
{
	if (cJSON_IsFalse(member(c, "exists")))
		(void)fputs(
		    "tally: the path does not exist at either point\n", stderr);
	if (field_is(cli_json(c), "from", "0"))
		(void)fputs("tally: the comparison begins at the creation of "
			    "the cluster (revision 0), when it was empty\n",
		    stderr);
	print_gaps(c);
}

static void print_difference(struct cli *c, const cJSON *item)
{
	const char *is_brief = call_get(&c->call, "name_status");

	if (!is_brief || strcmp(is_brief, "true") != 0) {
		print_patch(item);
		return;
	}
	(void)printf("%c ", toupper(*cli_field(item, "change")));
	print_path(stdout, item, "path");
	(void)puts(field_is(item, "space", "blobs") ? " (blob)" : "");
}

static void advance_diff(struct cli *c)
{
	copy_member(c, "cursor", "cursor");
	copy_member(c, "from", "from");
	copy_member(c, "to", "to");
}

/* In `diff POINT WORD`, a word that names no entry may be a backup's label. */
static int try_label(struct cli *c)
{
	const char *word = c->args[1];

	if (c->n_args != 2 || strchr(word, '/') ||
	    !cJSON_IsFalse(member(c, "exists")))
		return CLI_DONE;
	call_put_text(&c->call, "to", word);
	call_put_text(&c->call, "path", "");
	if (cli_request(c, NULL) == TALLY_EINVAL &&
	    strstr(c->response.error.text, POINT_SYNTAX)) {
		call_put_text(&c->call, "to", "now");
		call_put_text(&c->call, "path", word);
	}
	return cli_send(c, NULL);
}

int cli_diff(struct cli *c)
{
	static const struct pager pager = {
	    "changes", print_diff_notices, print_difference, advance_diff};
	bool differs;
	int status;

	c->subject = "diff";
	status = cli_send(c, NULL);
	if (!status)
		status = try_label(c);
	differs = !status && cJSON_GetArraySize(member(c, "changes"));
	if (!status)
		status = print_pages(c, &pager);
	if (!status && (fflush(stdout) != 0 || ferror(stdout)))
		return DIFF_TROUBLE; /* cli_run reports it */
	if (status)
		return status == CLI_REFUSED ? DIFF_TROUBLE : status;
	return differs ? DIFF_DIFFERENT : CLI_DONE;
}

/* --- backup diff */

static void print_backup_difference(struct cli *c, const cJSON *item)
{
	(void)c;
	(void)printf("%c %s/", toupper(*cli_field(item, "change")),
	    cli_field(item, "space"));
	print_path(stdout, item, "path");
	(void)putchar('\n');
}

/* "latest" must mean the same backup in every request. */
static void pin_backups(struct cli *c)
{
	copy_member(c, "old", "old");
	copy_member(c, "new", "new");
}

static void advance_backups(struct cli *c)
{
	const cJSON *changes = member(c, "changes");
	struct tally_buf path;

	tally_buf_init(&path, TALLY_PATH_MAX);
	(void)cli_json_member(
	    cJSON_GetArrayItem(changes, cJSON_GetArraySize(changes) - 1),
	    "path", &path);
	call_put(&c->call, "after", tally_buf_bytes(&path));
	tally_buf_fini(&path);
	pin_backups(c);
}

int cli_backup_diff(struct cli *c)
{
	static const struct pager pager = {
	    "changes", NULL, print_backup_difference, advance_backups};
	int status = cli_send(c, NULL);

	if (status || (status = print_pages(c, &pager)))
		return status;
	pin_backups(c);
	call_put_text(&c->call, "after", "");
	call_put_text(&c->call, "blobs", "true");
	status = cli_send(c, NULL);
	return status ? status : print_pages(c, &pager);
}
