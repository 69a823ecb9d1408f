/* SPDX-License-Identifier: Apache-2.0
 *
 * The node id, stored in DATA_DIR/node.json at the first start. It changes
 * only when the Raft log is lost, because the votes and entries belong to it.
 */
#ifndef TALLY_DAEMON_UTIL_NODE_ID_H
#define TALLY_DAEMON_UTIL_NODE_ID_H

#include <stdint.h>

#include "base/err.h"

/* Read the stored id without modifying anything; *out is 0 in a new directory.
 * Fails if a nonzero wanted differs from it, or a Raft log exists without it.
 */
int node_id_check(const char *data_dir, uint64_t wanted, uint64_t *out,
    struct tally_errmsg *msg);
/* Load the node id. In a new directory, store wanted, or a random id if wanted
 * is 0. Fails like node_id_check(). */
int node_id_load(const char *data_dir, uint64_t wanted, uint64_t *out,
    struct tally_errmsg *msg);

/* Store a new random id in *out and in the file. The directory's first id
 * remains valid as the wanted argument above. */
int node_id_renew(
    const char *data_dir, uint64_t *out, struct tally_errmsg *msg);

#endif
