/* SPDX-License-Identifier: Apache-2.0
 *
 * The environment in which a program runs.
 */
#ifndef TALLY_BASE_ENV_H
#define TALLY_BASE_ENV_H

#include <sys/types.h>

/* Occupy each standard descriptor that is closed, so that no file or connection
 * gets its number and receives the program's output. Reading or writing it
 * still fails with EBADF. Call first in main. */
void tally_env_reserve_streams(void);

/* Warn about each TALLY_* variable that no TallyFS program uses. Warnings go to
 * standard error, prefixed with program, or to the log if program is NULL.
 * Values are never printed. Call before starting threads. */
void tally_env_warn_unknown(const char *program);

/* Get the umask of a thread, or with 0 of this process, from /proc. Returns
 * false if it is not there. Any thread. */
bool tally_env_umask(pid_t thread, mode_t *out);

#endif
