/* SPDX-License-Identifier: Apache-2.0
 *
 * The anchor of an audit trail in the node's store. It names its node, because
 * a snapshot transfer brings along the anchor of another.
 */
#ifndef TALLY_AUDIT_ANCHOR_H
#define TALLY_AUDIT_ANCHOR_H

#include "audit/audit.h"

struct store;

/* Get the anchor from an open store, or from a store file that a daemon may be
 * writing. *out is zero if the node has none. Return 0 or a store error. */
int audit_anchor_get(struct store *s, uint64_t node_id,
    struct audit_anchor *out) TALLY_MUST_CHECK;
int audit_anchor_read(const char *path, uint64_t node_id,
    struct audit_anchor *out) TALLY_MUST_CHECK;
/* Commit the anchor. The store's writer thread only. */
int audit_anchor_set(struct store *s, uint64_t node_id,
    const struct audit_anchor *anchor) TALLY_MUST_CHECK;

#endif
