// SPDX-License-Identifier: Apache-2.0
/* Writes the first log entry of a cluster; see format.h. */
#include <config.h>

#include "daemon/service/format.h"

#include <stdlib.h>

#include "base/mem.h"

/* Runs on any thread. */
static void on_stored(struct proposal *p)
{
	host_proposal_fini(p);
	free(p);
}

/* The state is true if it was proposed within the current second. */
static void on_visible(struct host *h, void *state)
{
	const struct cmd cmd = {.type = CMD_FORMAT, .space = TALLY_SPACE_KEYS};
	bool *is_proposed = state;
	struct proposal *p;

	if (apply_has_log_format(h->parts.apply) || *is_proposed)
		return;
	if (!node_view(h->parts.node).is_leader || host_refusal(h))
		return;
	*is_proposed = true;
	p = tally_new(struct proposal);
	*p = (struct proposal){.direct = true, .on_done = on_stored};
	if (host_propose(h, &cmd, p))
		free(p);
}

static void on_second(struct host *h, void *state)
{
	*(bool *)state = false;
	on_visible(h, state);
}

const struct service format_service = {
    .size = sizeof(bool),
    .on = {[SERVICE_VISIBLE] = on_visible, [SERVICE_SECOND] = on_second},
};
