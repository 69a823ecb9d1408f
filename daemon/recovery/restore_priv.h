/* SPDX-License-Identifier: Apache-2.0
 *
 * The recovery point of an online restore, in a scratch directory.
 */
#ifndef TALLY_DAEMON_RECOVERY_RESTORE_PRIV_H
#define TALLY_DAEMON_RECOVERY_RESTORE_PRIV_H

#include "base/file.h"
#include "daemon/recovery/backups_priv.h"
#include "daemon/recovery/restore.h"

struct restore_source {
	char name[64];
	uint64_t revision;
	/* The order's tenant, or the only one in the source; "" for all. */
	char tenant[TALLY_TENANT_MAX + 1];
	struct tally_path dir;
	struct store *store;
	struct store_txn *txn;
	struct chunks *chunks;
};

/* Materialize and verify the source of o in *out, which must be zeroed.
 * upload_fd is the file of o->upload. Blocks. The caller closes *out, even
 * after an error. */
int restore_source_open(struct backups *b, const struct restore_order *o,
    int upload_fd, struct restore_source *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void restore_source_close(struct restore_source *s);

/* Fail with TALLY_EFULL unless the backup directory has room for bytes. */
int restore_check_scratch(struct backups *b, uint64_t bytes,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Perform the restore, blocking until it has ended. */
int restore_run_order(struct backups *b, const struct restore_order *o,
    uint64_t id, int upload_fd, uint64_t *out_revision,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Close the restore with this ID if it is open, and delete the staged records.
 * Blocks. Fails with TALLY_ESTALE if another restore is open. */
int restore_discard(struct backups *b, uint64_t id);

#endif
