/* SPDX-License-Identifier: Apache-2.0
 *
 * Offline store inspection for `tally log-info`, `recover` and `doctor`. No
 * daemon may be using the store.
 */
#ifndef TALLY_BACKUP_PEEK_H
#define TALLY_BACKUP_PEEK_H

#include "store/store.h"

struct peek {
	struct store_state state;
	uint8_t cluster_id[STORE_CLUSTER_ID_LEN];
	char state_hash[STATE_HASH_HEX_LEN];
	bool is_recounted; /* the next two fields are valid */
	bool hash_is_right;
	bool count_is_right; /* entry and byte counts */
};

/* Read the state of the store in DATA_DIR/state. With recount, also verify its
 * hash and counters against every record. */
int peek_store(const char *state_dir, bool recount, struct peek *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Assign the store to a new cluster; see store_replace_cluster_id(). */
int peek_put_cluster_id(const char *state_dir,
    const uint8_t id[STORE_CLUSTER_ID_LEN], uint64_t after,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
