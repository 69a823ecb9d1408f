// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/backup/location.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

int cli_location_check_options(const struct cli *c, bool is_offline)
{
	const uint64_t refused =
	    is_offline ? CLI_ONLINE | CLI_BIT(CLI_LOCAL) : CLI_REPO_OPTS;
	struct tally_errmsg msg;

	if (!cli_check_options(c, ~refused, &msg))
		return CLI_DONE;
	return cli_misuse(
	    c, is_offline ? "with --from" : "without --from", msg.text);
}

int cli_location_run(struct cli *c, cli_location_fn fn)
{
	struct cli_location l = {.cli = c};
	const int err = cli_repo_init(&l.options, c, &l.msg);
	const int status = err ? cli_location_status(&l, err) : fn(&l);

	inventory_list_fini(&l.inventories);
	repo_source_fini(&l.source);
	cli_repo_fini(&l.options);
	return status;
}

bool cli_location_is_file(const char *from)
{
	struct stat st;

	return strcmp(from, "-") == 0 ||
	       (stat(from, &st) == 0 && !S_ISDIR(st.st_mode));
}

int cli_location_open(
    struct cli_location *l, const char *from, bool allows_backup)
{
	struct repo_source *s = &l->source;
	int err;

	if (cli_location_is_file(from))
		return tally_fail(&l->msg, TALLY_EINVAL,
		    "%s is a file; use `tally backup show --from`, `backup verify --from` or `restore --from`",
		    from);
	err = repo_source_open(from, &l->options.opts, s, &l->msg);
	if (!err && *s->name && !allows_backup)
		return tally_fail(&l->msg, TALLY_EINVAL,
		    "%s is not a location; give the directory or s3:// URL that holds the backups",
		    from);
	if (!err)
		err = cli_repo_cluster(
		    &l->options, &s->site.catalog, &l->cluster, &l->msg);
	if (err || !s->has_cluster)
		return err;
	if (l->cluster && memcmp(l->cluster, s->cluster, sizeof(s->cluster)))
		return tally_fail(&l->msg, TALLY_EINVAL,
		    "--cluster conflicts with the cluster in %s", from);
	l->cluster = s->cluster;
	return 0;
}

int cli_location_inventory(struct cli_location *l, const char *from)
{
	int err = cli_location_open(l, from, false);

	return err ? err
		   : inventory_list_run(&l->source.site, l->cluster, NULL,
			 &l->inventories, &l->msg);
}

int cli_location_status(struct cli_location *l, int err)
{
	cli_repo_hide_progress(&l->options);
	return err ? cli_repo_fail(l->cli, err, &l->msg) : CLI_DONE;
}

int cli_location_finish(struct cli_location *l, int err, struct json_writer *w)
{
	struct cli *c = l->cli;
	const int status =
	    cli_location_status(l, err ? err : json_finish_line(w));

	tally_buf_fini(&c->response.body);
	c->response.body = *w->buf;
	free(w->buf);
	cJSON_Delete(c->json);
	c->json = NULL;
	return status ? status : cli_print_response(c);
}

void cli_print_ranges(const cJSON *ranges, const char *indent)
{
	const char *timeline = "";
	const cJSON *r;

	cJSON_ArrayForEach(r, ranges)
	{
		const char *id = json_get_str(r, "timeline_id");

		if (id && strcmp(id, timeline) != 0)
			(void)printf("%stimeline %s of cluster %s\n", indent,
			    timeline = id, cli_field(r, "timeline"));
		if (cli_flag(r, "after_gap"))
			(void)printf("%s  gap\n", indent);
		(void)printf("%s  %s to %s, revisions %s to %s (%s bases, %s "
			     "segments, %s bytes)\n",
		    indent, cli_field(r, "from"), cli_field(r, "to"),
		    cli_field(r, "first_revision"),
		    cli_field(r, "last_revision"), cli_field(r, "bases"),
		    cli_field(r, "segments"), cli_field(r, "bytes"));
	}
}
