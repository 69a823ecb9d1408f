/* SPDX-License-Identifier: Apache-2.0
 *
 * Access to the store of a stopped node, for `tally log-info`, `recover` and
 * `doctor`.
 */
#ifndef TALLY_OFFLINE_PEEK_H
#define TALLY_OFFLINE_PEEK_H

#include "store/store.h"

struct peek {
	struct store_state state;
	uint8_t cluster_id[STORE_CLUSTER_ID_LEN];
	char state_hash[STATE_HASH_HEX_LEN];
};

/* Fail with TALLY_EVERSION, and the commands that migrate it, if data_dir was
 * written by a release before 0.14.0. Fail likewise for another file format of
 * LMDB. Call this before changing any file. */
int peek_check_release(
    const char *data_dir, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Read the counters of the store file at path, as far as they are intact, and
 * if is_full verify every record. The errors are those of store_verify. */
int peek_store(const char *path, bool is_full, struct peek *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Call store_replace_cluster_id on the store in state_dir. */
int peek_put_cluster_id(const char *state_dir,
    const uint8_t id[STORE_CLUSTER_ID_LEN], uint64_t after,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
