/* SPDX-License-Identifier: Apache-2.0
 *
 * The author of a change as text, and the patterns that select authors:
 *
 *     alice@node1        a user; a number if the name is unknown
 *     key:deploy@node1   an API key; its ID if it has no name
 *     192.0.2.7@node1    a TCP client without an API key
 *     expiry             the cluster, when a time to live ends
 *
 * A change that was made with an API key belongs to that key and to no user.
 * The functions are pure, so the state machine may call them.
 */
#ifndef TALLY_WIRE_API_HISTORY_AUTHOR_H
#define TALLY_WIRE_API_HISTORY_AUTHOR_H

#include "wire/record/history.h"

/* Return true if the change is an expiry or its consequence. */
bool history_is_expiry(const struct history_change *c);

/* Append the author as one word of ASCII. Other bytes, spaces and percent signs
 * are written as %XX. */
void history_author_format(
    const struct history_change *c, struct tally_buf *out);

/* Return true if the pattern is empty or selects the author. It is "expiry", or
 * [user:|key:]ID[@NODE], where ID is a name, a user's number or a key's ID.
 * Names may be escaped as by history_author_format, whose output always
 * matches. A NUL and a second pattern may follow, which applies only to changes
 * that were recorded without a name. */
bool history_author_matches(
    const struct history_change *c, struct tally_bytes pattern);

#endif
