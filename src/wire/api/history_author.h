/* SPDX-License-Identifier: Apache-2.0
 *
 * The author of a change as text, and the patterns that select authors:
 *
 *     alice@db1        a user on that node's socket; a number if it has no name
 *     alice@ops        a user of the host whose API key is named ops
 *     alice@ops/root   the same person, acting as root through sudo
 *     key:deploy       an API key whose client names no user
 *     192.0.2.7        a TCP client without an API key
 *     expiry           the cluster, when a time to live ends
 *
 * A key without a name is shown by its ID. No text depends on the node that a
 * TCP client has reached.
 *
 * A change that was made with an API key belongs to that key. A claim only
 * divides an author's changes. It must never let a caller do more than the key
 * could have done.
 * The functions are pure, so the state machine may call them.
 */
#ifndef TALLY_WIRE_API_HISTORY_AUTHOR_H
#define TALLY_WIRE_API_HISTORY_AUTHOR_H

#include "wire/record/history.h"

enum { HISTORY_CLAIM_NAME_MAX = 63, HISTORY_NUMBER_MAX = 24 }; /* bytes */

/* What a client has said about its user. */
struct history_claim {
	bool is_set; /* otherwise the rest is zero */
	uint32_t uid;
	struct tally_bytes name;      /* empty if the client does not know it */
	struct tally_bytes sudo_user; /* who has become that user; or empty */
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

struct history_person {
	char text[HISTORY_NUMBER_MAX];
};

/* Return the name or number of the author's user, unescaped, or nothing for a
 * key without one. For root under sudo it is the person. The result points into
 * a or buf. */
struct tally_bytes history_author_person(
    const struct history_author *a, struct history_person *buf);

/* Return true if the pattern is empty or selects the author. Users are given by
 * name or number, and keys by name or ID:
 *
 *     PERSON@HOST        that person's changes there, with or without sudo,
 *                        and unless it is root, those made as that user
 *     PERSON@HOST/USER   only those made as USER through sudo
 *     user:NAME          all changes by that person, or as that user
 *     key:NAME           all changes with that API key
 *     NAME               either of those two, or an address
 *     expiry
 *
 * Names may be escaped as by history_author_format, whose output always
 * matches. A NUL and a second pattern may follow, which applies only to changes
 * that were recorded on a socket without a name. */
bool history_author_matches(
    const struct history_change *c, struct tally_bytes pattern);

#endif
