/* SPDX-License-Identifier: Apache-2.0
 *
 * The node id, stored in DATA_DIR/node.json at the first start. It changes
 * only when the Raft log is lost, because the votes and entries belong
 * to it. */
#ifndef TALLY_DAEMON_UTIL_NODE_ID_H
#define TALLY_DAEMON_UTIL_NODE_ID_H

#include <stdint.h>

#include "base/err.h"

/* Read the stored id without modifying anything; *out is 0 in a new directory.
 * Fails if a nonzero wanted differs from it,
 * or if it is missing and has_log. */
int node_id_check(const char *data_dir, uint64_t wanted, bool has_log,
    uint64_t *out, struct tally_errmsg *msg);
/* Load the node id. In a new directory, store wanted, or a random id if wanted
 * is 0. Fails like node_id_check(). */
int node_id_load(const char *data_dir, uint64_t wanted, uint64_t *out,
    struct tally_errmsg *msg);

/* Return a new id, other than used, with which to request admission. It is
 * stored separately, so that an interrupted request is repeated with the same
 * id, and the old id remains valid until node_id_replace. */
uint64_t node_id_next(const char *data_dir, uint64_t used);
/* Return the id that node_id_next has stored, or 0. */
uint64_t node_id_pending(const char *data_dir);
/* Store a new id, even if the file is corrupt. wanted or, if that is 0, the
 * directory's first id remains valid as the wanted argument above. */
int node_id_replace(const char *data_dir, uint64_t id, uint64_t wanted,
    struct tally_errmsg *msg);

#endif
