// SPDX-License-Identifier: Apache-2.0
/* The verdict on a data directory. */
#include <config.h>

#include "daemon/repair/inspect_policy.h"

static bool is_log_missing(const struct inspect_facts *f)
{
	if (f->last_index)
		return false;
	if (!f->has_log_files)
		return f->applied_index > 0;
	/* A joining node receives its store before its first entry. */
	return f->has_joined || (f->applied_index && !f->is_joining);
}

/* Return the reason why the node may have forgotten entries or votes. */
static enum inspect_defect find_log_defect(const struct inspect_facts *f)
{
	if (f->cause == RESTART_INVALID || f->cause == RESTART_OUTDATED)
		return DEFECT_RESTART;
	if (f->was_condemned)
		return DEFECT_CONDEMNED;
	if (!f->is_id_known)
		return DEFECT_ID;
	if (is_log_missing(f))
		return DEFECT_LOG_MISSING;
	if (f->is_log_corrupt)
		return DEFECT_LOG;
	/* With other members, the store may legitimately lead the log. */
	if (f->store == INSPECT_STORE_INTACT && f->last_index &&
	    !f->has_peers && f->applied_index > f->last_index)
		return DEFECT_MISMATCH;
	return DEFECT_NONE;
}

/* Return the reason why the store cannot be continued by the log. */
static enum inspect_defect find_store_defect(const struct inspect_facts *f)
{
	bool was_running = f->cause == RESTART_SUSPECT;
	bool is_needed =
	    f->last_index || (f->has_log_files && f->has_peers) || was_running;

	if (f->store == INSPECT_STORE_CORRUPT ||
	    (f->store == INSPECT_STORE_ABSENT && is_needed))
		return DEFECT_STORE;
	if (f->store == INSPECT_STORE_INTACT &&
	    f->applied_index < f->snapshot_index)
		return DEFECT_MISMATCH;
	return DEFECT_NONE;
}

/* A standby can supply a snapshot, but only voters can admit a node again. */
static struct inspect_decision repair(const struct inspect_facts *f,
    enum inspect_verdict verdict, enum inspect_defect defect)
{
	const bool is_possible =
	    f->can_repair || (verdict == INSPECT_BAD_STORE && f->has_standby);

	return (struct inspect_decision){
	    is_possible ? verdict : INSPECT_REFUSED, defect};
}

struct inspect_decision inspect_decide(const struct inspect_facts *f)
{
	enum inspect_defect in_log = find_log_defect(f);
	enum inspect_defect in_store = find_store_defect(f);

	if (f->is_foreign)
		return (struct inspect_decision){
		    INSPECT_REFUSED, DEFECT_FOREIGN};
	if (f->cause == RESTART_CONFLICT)
		return (struct inspect_decision){INSPECT_HELD, DEFECT_RESTART};
	if (in_log)
		return repair(f, INSPECT_BAD_LOG, in_log);
	if (in_store)
		return repair(f,
		    f->is_log_complete && f->last_index ? INSPECT_BAD_STORE
							: INSPECT_BAD_LOG,
		    in_store);
	/* It would serve as a new cluster, and collect its chunks
	 * as garbage. */
	if (f->store == INSPECT_STORE_ABSENT && f->had_log && !f->has_peers &&
	    !f->has_join_option)
		return (struct inspect_decision){
		    INSPECT_REFUSED, DEFECT_EMPTIED};
	return (struct inspect_decision){INSPECT_INTACT, DEFECT_NONE};
}
