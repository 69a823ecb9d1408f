// SPDX-License-Identifier: Apache-2.0
/* The commands history and backup diff, which fetch their output in pages. */
#include <config.h>

#include "cli/cli.h"

#include <ctype.h>
#include <string.h>

#include "wire/path.h"

/* Send c->call until the last page, and pass each element of the array `list`
 * to on_item, which prints it if asked and sets the position in c->call. */
static int each_item(struct cli *c, const char *list,
    void (*on_item)(struct cli *c, const cJSON *item, bool prints))
{
	const cJSON *item;
	int status;

	do {
		status = cli_send(c, NULL);
		if (!status && !cli_json(c))
			status = cli_fail(c, NULL, TALLY_EIO,
			    "the response is not valid JSON");
		if (!status && c->given[CLI_JSON])
			status = cli_print_response(c);
		if (status)
			return status;
		cJSON_ArrayForEach(item, cJSON_GetObjectItem(cli_json(c), list))
		    on_item(c, item, !c->given[CLI_JSON]);
	} while (cJSON_IsTrue(cJSON_GetObjectItem(cli_json(c), "more")));
	return CLI_DONE;
}

static void on_version(struct cli *c, const cJSON *item, bool prints)
{
	const char *key_id = cli_field(item, "key_id");

	call_put_text(&c->call, "after", cli_field(item, "revision"));
	if (!prints)
		return;
	if (strcmp(cli_field(item, "op"), "gap") == 0)
		(void)fprintf(stderr,
		    "tally: revisions %s to %s are not in the archive\n",
		    cli_field(item, "first"), cli_field(item, "revision"));
	else
		(void)printf("%s %s %s %s=%s\n", cli_field(item, "revision"),
		    cli_field(item, "time"), cli_field(item, "op"),
		    *key_id ? "key" : "uid",
		    *key_id ? key_id : cli_field(item, "uid"));
}

int cli_history(struct cli *c)
{
	return each_item(c, "versions", on_version);
}

static void on_difference(struct cli *c, const cJSON *item, bool prints)
{
	const char *kind = cli_field(item, "kind");
	struct tally_buf path;

	tally_buf_init(&path, TALLY_PATH_MAX);
	(void)cli_json_member(item, "path", &path);
	call_put(&c->call, "after", tally_buf_bytes(&path));
	/* "latest" must mean the same backup on every page. */
	call_put_text(&c->call, "old", cli_field(cli_json(c), "old"));
	call_put_text(&c->call, "new", cli_field(cli_json(c), "new"));
	if (prints) {
		(void)printf("%c %s/", toupper(*cli_field(item, "change")),
		    call_get(&c->call, "blobs") ? "blobs" : "keys");
		cli_print_name(tally_buf_bytes(&path));
		(void)puts(
		    strcmp(kind, tally_kind_name(TALLY_KIND_DIR)) ? "" : "/");
	}
	tally_buf_fini(&path);
}

int cli_backup_diff(struct cli *c)
{
	int status = each_item(c, "changes", on_difference);

	if (status)
		return status;
	call_put_text(&c->call, "after", "");
	call_put_text(&c->call, "blobs", "true");
	return each_item(c, "changes", on_difference);
}
