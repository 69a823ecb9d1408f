/* SPDX-License-Identifier: Apache-2.0
 *
 * Who this node is: DATA_DIR/node.json, chosen at the first start and kept for
 * the life of the data directory.
 */
#ifndef TALLY_DAEMON_UTIL_NODE_ID_H
#define TALLY_DAEMON_UTIL_NODE_ID_H

#include <stdint.h>

#include "base/err.h"

/* wanted 0: what is there, or a new random id. Another id than the one that is
 * there is refused: a node keeps its id as long as it keeps its raft log. */
int node_id_load(const char *data_dir, uint64_t wanted, uint64_t *out,
    struct tally_errmsg *msg);

#endif
