// SPDX-License-Identifier: Apache-2.0
/* Replication of the time at which each API key was last used. */
#include <config.h>

#include "daemon/service/key_use.h"

#include "daemon/util/cluster_clock.h"

enum {
	PRECISION_S = 300,
	/* At most USES_MAX updates are proposed in RETRY_MS. */
	USES_MAX = 256,
	RETRY_MS = 5000,
};

struct use {
	struct key_id id;
	tally_msec until_ms; /* no other update of this key is proposed */
	bool is_proposing;
	struct proposal proposal;
};

/* Return a free slot, or NULL if there is none or the key already has one. */
static struct use *find_slot(struct use *uses, struct key_id id)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	struct use *free_slot = NULL;

	for (struct use *u = uses; u < uses + USES_MAX; u++) {
		if (!u->is_proposing && u->until_ms <= now_ms)
			free_slot = u;
		else if (key_id_eq(u->id, id))
			return NULL;
	}
	return free_slot;
}

static void on_stored(struct proposal *p)
{
	list_of(p, struct use, proposal)->is_proposing = false;
	host_proposal_fini(p);
}

void key_use_record(struct host *h, const struct stored_key *key)
{
	const int64_t now_s = cluster_clock_ns() / NS_PER_S;
	uint8_t value[sizeof(now_s)];
	struct key_name name;
	struct use *u;

	/* A time far in the future was written with a wrong clock. */
	if (key->used_s > now_s - PRECISION_S &&
	    key->used_s < now_s + PRECISION_S)
		return;
	u = find_slot(host_state(h, &key_use_service), key->id);
	if (!u || host_refusal(h))
		return;
	put_le64(value, (uint64_t)now_s);
	*u = (struct use){.id = key->id,
	    .until_ms = tally_clock_mono_ms() + RETRY_MS,
	    .proposal = {.on_done = on_stored, .grows = true}};
	u->is_proposing = !host_propose(h,
	    &(struct cmd){.type = CMD_SETXATTR,
		.space = TALLY_SPACE_AUTH,
		.tenant = tally_bytes_str(KEY_STORE_TENANT),
		.key = key_name(key->id, &name),
		.xattr.name = tally_bytes_str(KEY_XATTR_USED),
		.xattr.value = tally_bytes(value, sizeof(value))},
	    &u->proposal);
}

const struct service key_use_service = {.size = USES_MAX * sizeof(struct use)};
