/* SPDX-License-Identifier: Apache-2.0
 *
 * A caller's pending signals and umask, which FUSE does not report.
 */
#ifndef TALLY_FS_UTIL_SIGNALS_H
#define TALLY_FS_UTIL_SIGNALS_H

#include <sys/types.h>

/* Return true if /proc shows that no pending signal would kill this thread, or
 * asks it to give up. thread is 0 if it is in another PID namespace. */
bool signals_are_harmless(pid_t thread);
/* Get the umask of that thread. Returns false if /proc does not show it. */
bool signals_get_umask(pid_t thread, mode_t *out);

#endif
