// SPDX-License-Identifier: Apache-2.0
/* The `tally audit verify` command. */
#include <config.h>

#include "cli/offline/dir.h"

#include <inttypes.h>
#include <stdio.h>

#include "audit/anchor.h"

/* A running daemon may reuse pages of the store and rotate files meanwhile. */
enum { VERIFY_ATTEMPTS = 3 };

static int verify(struct cli *c, const struct cli_dir *d,
    struct audit_anchor *anchor, struct audit_report *report,
    struct tally_errmsg *msg)
{
	const struct tally_path store = dir_path(d, DIR_STORE_FILE);
	const int err = audit_anchor_read(store.s, d->node_id, anchor);

	if (err)
		return tally_fail(msg, err, "cannot read the anchor in %s: %s",
		    store.s, tally_err_text(err));
	return audit_verify(
	    dir_path(d, "audit").s, anchor, c->number[CLI_FROM], report, msg);
}

static void warn(
    const struct audit_anchor *anchor, const struct audit_report *report)
{
	if (report->gaps)
		(void)fprintf(stderr,
		    "tally: warning: %" PRIu64
		    " gap(s) where a crash may have lost lines; the last is reported in line %" PRIu64
		    "\n",
		    report->gaps, report->last_gap);
	if (report->overruns)
		(void)fprintf(stderr,
		    "tally: warning: lines younger than audit.min_age were rotated out; line %" PRIu64
		    " names the heaviest client\n",
		    report->last_overrun);
	if (!anchor->last)
		(void)fputs(
		    "tally: warning: the store has no anchor for this node, so a shortened trail cannot be detected\n",
		    stderr);
}

int cli_audit_verify(struct cli *c)
{
	struct cli_dir d = {.path = c->given[CLI_DATA_DIR]};
	struct tally_errmsg msg = {""};
	struct audit_report report = {0};
	struct audit_anchor anchor = {0};
	int err = TALLY_EAGAIN;
	struct json_writer w;

	if (!d.path)
		return cli_misuse(
		    c, "audit verify", "--data-dir DIR is required");
	if (dir_check_links(d.path, &msg))
		return cli_fail(c, NULL, TALLY_EPERM, msg.text);
	dir_read_id(&d);
	for (int i = 0; err && i < VERIFY_ATTEMPTS; i++)
		err = verify(c, &d, &anchor, &report, &msg);
	if (err)
		return cli_fail(c, NULL, err, msg.text);
	warn(&anchor, &report);
	cli_document_begin(&w);
	json_u64(&w, "first", report.first);
	json_u64(&w, "last", report.last);
	json_u64(&w, "anchored", anchor.last);
	json_u64(&w, "gaps", report.gaps);
	json_u64(&w, "overruns", report.overruns);
	json_bool(&w, "stopped", report.is_stopped);
	json_str(&w, "since", report.since);
	json_str(&w, "until", report.until);
	json_str(&w, "chain", report.chain);
	return cli_document_print(c, &w);
}
