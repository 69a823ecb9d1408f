// SPDX-License-Identifier: Apache-2.0
/* The start-up plan. */
#include <config.h>

#include "daemon/service/startup_policy.h"

static enum startup_plan plan_with_log(const struct startup_facts *f)
{
	if (f->has_join_option && !f->was_in_cluster)
		return STARTUP_REFUSE_OWN_DATA;
	if (!f->has_joined && !f->is_founding &&
	    (f->has_join_option || f->is_admitted))
		return STARTUP_JOINING;
	return STARTUP_RESUME;
}

static enum startup_plan plan_without_log(const struct startup_facts *f)
{
	bool knows_cluster = f->has_saved_peers || f->has_join_option;
	bool was_member = f->has_joined || f->has_saved_peers;
	bool can_rejoin = !f->has_state && f->has_peer_port && knows_cluster;

	if (was_member && !can_rejoin)
		return STARTUP_REFUSE_LOST_LOG;
	/* A restore is a deliberate request for a new cluster. */
	if (f->has_state)
		return f->has_join_option && !f->awaits_majority
			   ? STARTUP_REFUSE_OWN_DATA
			   : STARTUP_BOOTSTRAP;
	if (f->has_cluster_id && !f->has_saved_peers && !f->can_only_join)
		return STARTUP_REFUSE_NO_DATA;
	return knows_cluster || f->has_fixed_port ? STARTUP_DISCOVER
						  : STARTUP_BOOTSTRAP;
}

enum startup_plan startup_decide(const struct startup_facts *f)
{
	if (f->verdict == INSPECT_HELD)
		return STARTUP_HOLD;
	if (f->verdict >= INSPECT_BAD_STORE)
		return STARTUP_REPAIR;
	return f->has_log_files ? plan_with_log(f) : plan_without_log(f);
}
