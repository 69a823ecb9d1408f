/* SPDX-License-Identifier: Apache-2.0
 *
 * A cache of this host's user names. The name service may use the network, so
 * only a background thread queries it. A user's first lookup
 * reads /etc/passwd. */
#ifndef TALLY_DAEMON_UTIL_USER_NAME_H
#define TALLY_DAEMON_UTIL_USER_NAME_H

#include "base/buf.h"
#include "base/err.h"

enum { USER_NAME_MAX = 64 }; /* bytes, with the NUL */

/* Get the name of a user, or "" if it is too long or not known yet.
 * Any thread. */
void user_name(uint32_t uid, char out[USER_NAME_MAX]);

/* Append a pattern of wire/api/history_author.h to out. If it names a user of
 * this host, extend it to that user's number, under which changes are recorded
 * until the name is known. Blocks on the name service, and fails with TALLY_EIO
 * and msg if that does. */
int user_name_widen(struct tally_bytes pattern, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
