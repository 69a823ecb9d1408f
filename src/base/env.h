/* SPDX-License-Identifier: Apache-2.0
 *
 * Detection of misspelled TALLY_* environment variables.
 */
#ifndef TALLY_BASE_ENV_H
#define TALLY_BASE_ENV_H

/* Warn about each TALLY_* variable that no TallyFS program uses. Warnings go to
 * standard error, prefixed with program, or to the log if program is NULL.
 * Values are never printed. Call before starting threads. */
void tally_env_warn_unknown(const char *program);

#endif
