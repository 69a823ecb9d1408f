// SPDX-License-Identifier: Apache-2.0
/* The headers that name the user of a request, and that user's locks. */
#include <config.h>

#include "fs/rpc/remote_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#include "base/mem.h"

char *remote_format_caller(const struct caller *c, bool is_read)
{
	bool has_groups = c->groups && *c->groups;

	if (c->identity == CALLER_MOUNT ||
	    (c->identity == CALLER_CHECKED && is_read))
		return NULL;
	return tally_format("%" PRIu32 ":%" PRIu32 "%s%s", c->uid, c->gid,
	    has_groups ? ":" : "", has_groups ? c->groups : "");
}

const char *remote_format_reader(
    const struct caller *c, char buf[REMOTE_READER_MAX])
{
	if (c->identity != CALLER_CHECKED || c->uid == getuid())
		return NULL;
	(void)snprintf(
	    buf, REMOTE_READER_MAX, "X-Tally-Reader: %" PRIu32 "\r\n", c->uid);
	return buf;
}

const char *remote_format_fence(
    const struct caller *c, char buf[REMOTE_FENCE_MAX])
{
	if (!c->fence.session)
		return NULL;
	(void)snprintf(buf, REMOTE_FENCE_MAX,
	    c->fence.ino ? "%" PRIu64 ":%" PRIu64 : "%" PRIu64,
	    c->fence.session, c->fence.ino);
	return buf;
}
