/* SPDX-License-Identifier: Apache-2.0
 *
 * Division of RLIMIT_NOFILE, so that connections cannot take the descriptors
 * that the log, the store and the peers need. Any thread.
 */
#ifndef TALLY_DAEMON_UTIL_FD_LIMIT_H
#define TALLY_DAEMON_UTIL_FD_LIMIT_H

#include "base/err.h"

/* Raise the soft limit to the hard limit. Fails if that is too low to run. */
int fd_limit_raise(struct tally_errmsg *msg);
/* Return the number of client connections that fit, at most wanted. */
unsigned fd_limit_clients(unsigned wanted);
/* Return the number of unauthenticated peer connections that fit. */
unsigned fd_limit_handshakes(void);

#endif
