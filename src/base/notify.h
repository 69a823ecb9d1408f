/* SPDX-License-Identifier: Apache-2.0
 *
 * Service manager notifications (sd_notify(3)). These calls never block and do
 * nothing if $NOTIFY_SOCKET is unset.
 */
#ifndef TALLY_BASE_NOTIFY_H
#define TALLY_BASE_NOTIFY_H

#include "base/clock.h"
#include "base/err.h"

/* Send newline-separated assignments such as "READY=1". */
int notify_send(const char *state);
/* Save a duplicate of fd in the service manager's descriptor store for the next
 * process of this service (FDSTORE=1). */
int notify_keep_fd(const char *name, int fd);
/* Return the stored descriptor with this name, or -1 (sd_listen_fds(3)). The
 * caller closes it. */
int notify_take_fd(const char *name);
/* Remove a descriptor from the store. */
int notify_drop_fd(const char *name);
/* Return the interval for sending WATCHDOG=1 (half the timeout), or 0 if the
 * watchdog is disabled. */
tally_msec notify_watchdog_ms(void);

#endif
