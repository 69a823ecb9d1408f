/* SPDX-License-Identifier: Apache-2.0
 *
 * Writing, verifying and reading the state that a manifest pins.
 */
#ifndef TALLY_REPO_SNAPSHOT_H
#define TALLY_REPO_SNAPSHOT_H

#include "repo/snapshot/manifest.h"
#include "repo/restore/point.h"

struct snapshot_order {
	struct repo_origin origin;
	/* The state to store, or NULL for the current one. It is ended as soon
	 * as the records have been read, and in any case. */
	struct store_txn *txn;
	char id[BACKUP_ID_LEN + 1]; /* from backup_id_next */
	tally_nsec time_ns;
	const uint8_t
	    *cluster;       /* if the store is a copy of its state; or NULL */
	const char *label;  /* may be NULL */
	const char *tenant; /* NULL for all tenants */
	/* Store a delta if the newest backup of this scope in this timeline is
	 * intact and has fewer layers than this. */
	size_t layers_max;
	/* If the newest backup of all tenants has this very state, store only
	 * another manifest for its layers. Their chunks are not read, and
	 * are listed only if there are few. */
	bool may_repeat;
	/* Fail with TALLY_EBUSY if another node is writing to this timeline. */
	bool yields;
	/* Optional. Called under the lock with the reloaded catalog. If it
	 * returns false, fail with TALLY_EBUSY. */
	bool (*is_needed)(const struct catalog *c, void *arg);
	void *arg;
	bool is_base;
	uint64_t limits; /* see struct manifest */
};

/* Store a state, verify it, and then publish its manifest. All of a full backup
 * is read back, and chunks found to be corrupt are replaced. Of a delta or a
 * base, what is new is read back and the rest is checked for presence. The
 * origin must not collect chunks meanwhile. catalog is reloaded.
 *
 * Fails with TALLY_EEXIST if the ID is taken, and with TALLY_ENOTFOUND if the
 * tenant does not exist. A failure leaves only unpinned chunks. */
int snapshot_take(struct repo *r, struct catalog *catalog,
    const struct snapshot_order *order, struct manifest *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Read every byte of a backup or base and check its state
 * hash. This updates m's status and digest, and stores them if the handle may
 * record corruption. A wrong key is not corruption. */
int snapshot_verify(struct repo *r, struct manifest *m,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Check only that the records match the state hash, and that m includes the
 * chunks which a restore of them would request. */
int snapshot_check_state(struct repo *r, const struct manifest *m,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Likewise for any point, and read those chunks. */
int snapshot_check_point(
    struct recovery_point *p, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* The scan and get_chunk of struct recovery_point,
 * for a manifest with layers. */
int snapshot_scan(struct repo *r, const struct manifest *m,
    recovery_record_fn fn, void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int snapshot_get_chunk(struct repo *r, const struct manifest *m,
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Open the state of m. r must outlive the point. */
int snapshot_point_open(struct repo *r, const struct manifest *m,
    struct recovery_point **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
