/* SPDX-License-Identifier: Apache-2.0
 *
 * Thread-safe structured logging to standard error. Each event is one line:
 * `TIME LEVEL message key=value ...`, or a JSON object.
 *
 *     tally_log(TALLY_LOG_INFO, "node ready", F_U64("term", t), F_END);
 */
#ifndef TALLY_BASE_LOG_H
#define TALLY_BASE_LOG_H

#include <stdint.h>

#include "base/err.h"

enum tally_log_level {
	TALLY_LOG_DEBUG,
	TALLY_LOG_INFO,
	TALLY_LOG_WARN,
	TALLY_LOG_ERROR,
};

enum tally_log_format { TALLY_LOG_TEXT, TALLY_LOG_JSON };

enum tally_log_field { TALLY_F_END, TALLY_F_STR, TALLY_F_U64, TALLY_F_I64 };

#define F_STR(key, v) TALLY_F_STR, (const char *)(key), (const char *)(v)
#define F_U64(key, v) TALLY_F_U64, (const char *)(key), (uint64_t)(v)
#define F_I64(key, v) TALLY_F_I64, (const char *)(key), (int64_t)(v)
#define F_ERR(v) TALLY_F_STR, "error", tally_err_text(v)
#define F_END TALLY_F_END

void tally_log_setup(
    enum tally_log_level min_level, enum tally_log_format format);
/* Log msg with a list of F_* fields terminated by F_END. */
void tally_log(enum tally_log_level level, const char *msg, ...);
/* Log an error and abort. The next start recovers as after any crash. */
_Noreturn void tally_die(const char *msg, const char *what, int err);

#endif
