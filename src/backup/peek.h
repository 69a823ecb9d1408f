/* SPDX-License-Identifier: Apache-2.0
 *
 * A data directory's store with no daemon running: what it has, and whether
 * that is what its hash says. For `tally log-info`, `recover` and `doctor`.
 */
#ifndef TALLY_BACKUP_PEEK_H
#define TALLY_BACKUP_PEEK_H

#include "store/store.h"

struct peek {
	struct store_state state;
	uint8_t cluster_id[STORE_CLUSTER_ID_LEN];
	char state_hash[STATE_HASH_HEX_LEN];
	bool is_recounted; /* then the next two are true or false */
	bool hash_is_right;
	bool count_is_right; /* of entries and bytes */
};

/* state_dir: DATA_DIR/state. recount: read every record, too. */
int peek_store(const char *state_dir, bool recount, struct peek *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* From now on another cluster: store_replace_cluster_id. */
int peek_put_cluster_id(const char *state_dir,
    const uint8_t id[STORE_CLUSTER_ID_LEN], uint64_t after,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
