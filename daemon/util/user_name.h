/* SPDX-License-Identifier: Apache-2.0
 *
 * A cache of this host's user names. The name service may use the network, so
 * only a background thread queries it. A user's first lookup reads /etc/passwd.
 */
#ifndef TALLY_DAEMON_UTIL_USER_NAME_H
#define TALLY_DAEMON_UTIL_USER_NAME_H

#include <stdint.h>

enum { USER_NAME_MAX = 64 }; /* bytes, with the NUL */

/* Get the name of a user, or "" if it is too long or not known yet. Any thread.
 */
void user_name(uint32_t uid, char out[USER_NAME_MAX]);

#endif
