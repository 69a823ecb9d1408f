// SPDX-License-Identifier: Apache-2.0
/* The decision to bootstrap a cluster. */
#include <config.h>

#include "daemon/cluster/bootstrap_policy.h"

bool bootstrap_is_willing(const struct bootstrap_facts *f)
{
	return !f->was_member && !f->has_sign &&
	       (!f->has_join_list || f->expected);
}

bool bootstrap_decide(const struct bootstrap_facts *f)
{
	if (!bootstrap_is_willing(f) || f->listened_ms < BOOTSTRAP_LISTEN_MS)
		return false;
	return !f->has_join_list || (f->willing == f->expected && f->is_first);
}
