/* SPDX-License-Identifier: Apache-2.0
 *
 * Structured logging from any thread. Each record is one line:
 * `TIME LEVEL message key=value ...`, or a JSON object. Values are escaped and
 * bounded, so they may come from a client. Never log secrets or stored values.
 *
 *     tally_log(TALLY_LOG_INFO, "node ready", F_U64("term", t), F_END);
 *
 * Lines are written directly to standard error until the program calls
 * log_output_start() (log_output.h). From then on, logging never blocks.
 *
 * The exception is TALLY_LOG_CRITICAL, the level of every message that precedes
 * an abnormal exit. Such a line is written before the call returns, without
 * allocating or waiting for a lock, so a signal handler may log it too.
 */
#ifndef TALLY_BASE_LOG_H
#define TALLY_BASE_LOG_H

#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"

enum tally_log_level {
	TALLY_LOG_DEBUG,
	TALLY_LOG_INFO,
	TALLY_LOG_WARN,
	TALLY_LOG_ERROR,
	TALLY_LOG_CRITICAL, /* the process cannot continue */
	TALLY_LOG_LEVELS
};

enum tally_log_format { TALLY_LOG_TEXT, TALLY_LOG_JSON };

/* The logs; see log_recent.h. Slow and security records are part of the server
 * log as well. */
enum tally_log_name {
	TALLY_LOG_SERVER,
	TALLY_LOG_ACCESS,
	TALLY_LOG_SLOW,
	TALLY_LOG_SECURITY,
	TALLY_LOG_NAMES
};

enum tally_log_field {
	TALLY_F_END,
	TALLY_F_STR,
	TALLY_F_BYTES,
	TALLY_F_U64,
	TALLY_F_COUNT,
	TALLY_F_I64,
	TALLY_F_MS,
};

/* A string; omitted if v is NULL. */
#define F_STR(key, v) TALLY_F_STR, (const char *)(key), (const char *)(v)
/* A struct tally_bytes; omitted if it is empty. */
#define F_BYTES(key, v) TALLY_F_BYTES, (const char *)(key), (v)
#define F_U64(key, v) TALLY_F_U64, (const char *)(key), (uint64_t)(v)
/* Likewise, but omitted if v is 0. */
#define F_COUNT(key, v) TALLY_F_COUNT, (const char *)(key), (uint64_t)(v)
#define F_I64(key, v) TALLY_F_I64, (const char *)(key), (int64_t)(v)
/* Nanoseconds, printed as milliseconds with three decimals. */
#define F_MS(key, ns) TALLY_F_MS, (const char *)(key), (uint64_t)(ns)
#define F_ERR(v) TALLY_F_STR, "error", tally_err_text(v)
#define F_END TALLY_F_END

/* Log a constant message with a list of F_* fields terminated by F_END. event
 * is a stable name for queries, such as "authentication_failed", or NULL. file
 * is the caller's source file, which selects the module. */
void tally_log_to(enum tally_log_name log, const char *file,
    enum tally_log_level level, const char *event, const char *msg, ...);
#define tally_log(level, ...)                                                  \
	tally_log_to(TALLY_LOG_SERVER, __FILE__, level, NULL, __VA_ARGS__)
#define tally_log_event(level, event, ...)                                     \
	tally_log_to(TALLY_LOG_SERVER, __FILE__, level, event, __VA_ARGS__)
/* The caller must limit the rate of events that a client can cause. */
#define tally_log_security(level, event, ...)                                  \
	tally_log_to(TALLY_LOG_SECURITY, __FILE__, level, event, __VA_ARGS__)
/* Log a critical error and abort. The next start recovers as after
 * any crash. */
[[noreturn]] void tally_die(const char *msg, const char *what, int err);

/* Validate a comma-separated list of LEVEL and MODULE=LEVEL, in any case.
 * Returns 0, or TALLY_EINVAL with a message that begins with "must". */
int tally_log_check_levels(
    const char *levels, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Set the minimum levels, which must be valid, and the format of the output. */
void tally_log_setup(const char *levels, enum tally_log_format format);
/* Restrict the output to a comma-separated list of fields; "" selects all. Call
 * before other threads start. */
void tally_log_select_fields(const char *fields);
/* Return the level with this name in any case, or -1. */
int tally_log_level_find(struct tally_bytes name);
/* Return the number of records in the server log with this level. */
uint64_t tally_log_count(enum tally_log_level level);

#endif
