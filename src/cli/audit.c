// SPDX-License-Identifier: Apache-2.0
/* The `tally audit verify` command. */
#include <config.h>

#include "cli/dir.h"

#include <inttypes.h>
#include <stdio.h>

#include "audit/anchor.h"

/* A running daemon may reuse pages of the store and rotate files meanwhile. */
enum { VERIFY_ATTEMPTS = 3 };

static int verify(struct cli *c, const struct cli_dir *d,
    struct audit_anchor *anchor, struct audit_report *report,
    struct tally_errmsg *msg)
{
	char path[PATH_MAX];
	int err;

	dir_path(d, "state/data.mdb", path);
	err = audit_anchor_read(path, d->node_id, anchor);
	if (err)
		return tally_fail(msg, err, "cannot read the anchor in %s: %s",
		    path, tally_err_text(err));
	dir_path(d, "audit", path);
	return audit_verify(path, anchor, c->number[CLI_FROM], report, msg);
}

static void warn(
    const struct audit_anchor *anchor, const struct audit_report *report)
{
	if (report->gaps)
		(void)fprintf(stderr,
		    "tally: warning: %" PRIu64 " gap(s) where a crash may have "
		    "lost lines; the last is reported in line %" PRIu64 "\n",
		    report->gaps, report->last_gap);
	if (!anchor->last)
		(void)fputs(
		    "tally: warning: the store has no anchor for this node, "
		    "so a shortened trail cannot be detected\n",
		    stderr);
}

int cli_audit_verify(struct cli *c)
{
	struct cli_dir d = {.path = c->given[CLI_DATA_DIR]};
	struct tally_errmsg msg = {""};
	struct audit_report report = {0};
	struct audit_anchor anchor = {0};
	int err = TALLY_EAGAIN;
	cJSON *json;

	if (!d.path)
		return cli_misuse(
		    c, "audit verify", "--data-dir DIR is required");
	dir_read_id(&d);
	for (int i = 0; err && i < VERIFY_ATTEMPTS; i++)
		err = verify(c, &d, &anchor, &report, &msg);
	if (err)
		return cli_fail(c, NULL, err, msg.text);
	warn(&anchor, &report);
	json = cJSON_CreateObject();
	dir_add_u64(json, "first", report.first);
	dir_add_u64(json, "last", report.last);
	dir_add_u64(json, "anchored", anchor.last);
	dir_add_u64(json, "gaps", report.gaps);
	(void)cJSON_AddBoolToObject(json, "stopped", report.is_stopped);
	(void)cJSON_AddStringToObject(json, "since", report.since);
	(void)cJSON_AddStringToObject(json, "until", report.until);
	(void)cJSON_AddStringToObject(json, "chain", report.chain);
	return dir_print(c, json);
}
