/* SPDX-License-Identifier: Apache-2.0
 *
 * The author of a change as text, and the patterns that select authors:
 *
 *     alice@node1        a user; a number if the name is unknown
 *     key:deploy@node1   an API key; its ID if it has no name
 *     key:ops@node1/bob  the same, and the user that its client claimed to be
 *     192.0.2.7@node1    a TCP client without an API key
 *     expiry             the cluster, when a time to live ends
 *
 * A change that was made with an API key belongs to that key. The claimed user
 * only divides the key's changes, and must never decide what a caller may do.
 * The functions are pure, so the state machine may call them.
 */
#ifndef TALLY_WIRE_API_HISTORY_AUTHOR_H
#define TALLY_WIRE_API_HISTORY_AUTHOR_H

#include "wire/record/history.h"

enum { HISTORY_CLAIM_NAME_MAX = 63 }; /* bytes */

/* A user of the client's host, for whom an API key was presented. */
struct history_claim {
	bool is_set; /* otherwise the rest is zero */
	uint32_t uid;
	struct tally_bytes name; /* empty if the client does not know it */
};

/* Append a claim that is set to the name of a node in out, which makes it a
 * value for history_author.node. */
void history_claim_encode(
    const struct history_claim *claim, struct tally_buf *out);
/* Return the two parts of a->node. The results point into it. */
struct tally_bytes history_author_node(const struct history_author *a);
struct history_claim history_author_claim(const struct history_author *a);
/* Return true if both authors claim the same user, or neither claims any. */
bool history_claims_agree(
    const struct history_author *a, const struct history_author *b);

/* Return true if the change is an expiry or its consequence. */
bool history_is_expiry(const struct history_change *c);

/* Append the author as one word of ASCII. Other bytes, spaces and percent signs
 * are written as %XX. */
void history_author_format(
    const struct history_change *c, struct tally_buf *out);

/* Return true if the pattern is empty or selects the author. It is "expiry", or
 * [user:|key:]ID[@NODE], where ID is a name, a user's number or a key's ID.
 * A claimed user is selected by its name or number, either as a "/USER" after
 * its key's pattern, or as an ID without "user:" or "key:".
 * Names may be escaped as by history_author_format, whose output always
 * matches. A NUL and a second pattern may follow, which applies only to changes
 * that were recorded without a name. */
bool history_author_matches(
    const struct history_change *c, struct tally_bytes pattern);

#endif
