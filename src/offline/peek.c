// SPDX-License-Identifier: Apache-2.0
/* Reads and relabels the store of a stopped node. */
#include <config.h>

#include "offline/peek.h"

#include <string.h>

int peek_store(
    const char *path, bool is_full, struct peek *out, struct tally_errmsg *msg)
{
	struct store_info info;
	int err = store_verify(path, is_full, &info, msg);

	out->state = info.state;
	memcpy(out->cluster_id, info.cluster_id, sizeof(out->cluster_id));
	state_hash_hex(&info.state.hash, out->state_hash);
	return err;
}

int peek_put_cluster_id(const char *state_dir,
    const uint8_t id[STORE_CLUSTER_ID_LEN], uint64_t after,
    struct tally_errmsg *msg)
{
	struct store_opts opts = {.create = false};
	struct store *s;
	int err = store_open(state_dir, &opts, &s, msg);

	if (err)
		return err;
	err = store_replace_cluster_id(s, id, after);
	store_close(s);
	return err ? tally_fail(msg, err, "cannot write the store %s: %s",
			 state_dir, tally_err_text(err))
		   : 0;
}
