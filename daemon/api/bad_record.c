// SPDX-License-Identifier: Apache-2.0
/* Errors of requests that need a bad record. */
#include <config.h>

#include "daemon/api/bad_record.h"

#include "base/clock.h"
#include "daemon/apply/blocked.h"
#include "fsm/fsm_lost.h"
#include "store/bad_record.h"

bool bad_record_all_lost(const struct host *h)
{
	struct store_bad_summary bad;

	if (!store_bad_count(h->opts.store))
		return false;
	store_bad_summarize(h->opts.store, &bad);
	return bad.count && !bad.pending;
}

int bad_record_fail_lost(struct request *r)
{
	return request_fail(r, TALLY_ECORRUPT,
	    "a record that this request needs is corrupt, and no node has an "
	    "intact copy; overwrite or delete the key that `tally status` "
	    "names, which resets its mode and owner, or stop tallyd and run "
	    "`tally recover`");
}

int bad_record_explain(struct request *r, int err)
{
	struct store_bad_summary bad;

	if (err != TALLY_ECORRUPT || *r->msg.text)
		return err;
	store_bad_summarize(r->host->opts.store, &bad);
	if (bad.count && !bad.pending)
		return bad_record_fail_lost(r);
	/* The repair may have ended since the request's read. */
	if (!bad.count && tally_clock_mono_ms() - bad.reported_ms > MS_PER_S)
		return err;
	return request_fail(r, TALLY_EAGAIN,
	    "a record that this request needs is corrupt on this node, and is "
	    "being repaired; try again, and start any member that is down");
}

/* Return TALLY_ECORRUPT if the target of cmd, or the way to it, is bad. */
static int target_check(struct store_txn *t, const struct cmd *cmd)
{
	struct tally_bytes path = cmd->key;
	uint8_t buf[TALLY_PATH_MAX];
	struct query_scope s;
	struct entry e;
	int err = query_scope(t, (enum tally_space)cmd->space, cmd->tenant, &s);

	if (!err)
		err = query_resolve(t, &s, cmd->at, buf, &path);
	return err ? err : query_entry(t, &s, path, &e);
}

int bad_record_check_write(struct request *r, const struct cmd *cmd)
{
	struct host *h = r->host;
	struct store_txn *t;
	int err;

	/* A blocked entry may be a cure that no snapshot shows yet. */
	if (!store_bad_count(h->opts.store) ||
	    !cmd_has(cmd->type, CMD_T_PATH) ||
	    apply_blocked(h->parts.apply).index ||
	    store_begin_read(h->opts.store, &t))
		return 0;
	err = target_check(t, cmd);
	store_abort(t);
	if (err != TALLY_ECORRUPT ||
	    (fsm_lost_may_replace(cmd) && bad_record_all_lost(h)))
		return 0;
	return bad_record_explain(r, err);
}
