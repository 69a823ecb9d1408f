/* SPDX-License-Identifier: Apache-2.0
 *
 * Checks of the environment in which a program starts.
 */
#ifndef TALLY_BASE_ENV_H
#define TALLY_BASE_ENV_H

/* Occupy each standard descriptor that is closed, so that no file or connection
 * gets its number and receives the program's output. Reading or writing it
 * still fails with EBADF. Call first in main. */
void tally_env_reserve_streams(void);

/* Warn about each TALLY_* variable that no TallyFS program uses. Warnings go to
 * standard error, prefixed with program, or to the log if program is NULL.
 * Values are never printed. Call before starting threads. */
void tally_env_warn_unknown(const char *program);

#endif
