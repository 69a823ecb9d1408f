/* SPDX-License-Identifier: Apache-2.0
 *
 * Whether an empty node may bootstrap a cluster, as a pure function.
 *
 * Invariants:
 *  - A node never bootstraps once it has seen a sign of a cluster, even one
 *    that it cannot authenticate. Signs are consulted only before a node has
 *    data, so forging one cannot stop a running node.
 *  - With a join list, only the node at the lowest address bootstraps, and only
 *    when every listed node reports the same list and no sign. One list thus
 *    never yields two clusters while any of its nodes retains its data, whether
 *    or not that node is running.
 *  - Without a list, a node cannot know of members that are down. If it
 *    bootstraps in place of one, identity.c stops it when they return.
 */
#ifndef TALLY_DAEMON_CLUSTER_BOOTSTRAP_POLICY_H
#define TALLY_DAEMON_CLUSTER_BOOTSTRAP_POLICY_H

#include <stdint.h>

/* Members contact the address of a missing member several times within this. */
enum { BOOTSTRAP_LISTEN_MS = 1000 };

struct bootstrap_facts {
	bool was_member; /* according to any file */
	bool has_sign;   /* a member has connected or responded, ever */
	bool has_join_list;
	unsigned expected; /* bootstrap_expect: 0, or the length of the list */
	unsigned willing;  /* listed nodes that reported the same list */
	bool is_first;     /* this node has the lowest address of the list */
	int64_t listened_ms;
};

/* Return true if the node may report that it waits for a new cluster. This does
 * not depend on willing, is_first and listened_ms. */
bool bootstrap_is_willing(const struct bootstrap_facts *f);
bool bootstrap_decide(const struct bootstrap_facts *f);

#endif
