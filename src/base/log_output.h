/* SPDX-License-Identifier: Apache-2.0
 *
 * The destination of log lines. In the daemon, a thread writes them from a
 * bounded queue, so that a full pipe or a hanging disk delays nothing else.
 * Lines that cannot be queued or written are dropped, counted and reported.
 *
 * Fatal messages, which are those of level TALLY_LOG_CRITICAL, bypass the
 * queue. The calling thread writes them to standard error and to the
 * destination, where a file has space reserved for them. It waits up to two
 * seconds for earlier lines, and one for each output. If a write hangs for five
 * seconds, the process is killed, because it must not continue.
 *
 * If the destination is the systemd journal (JOURNAL_STREAM in
 * systemd.exec(5)), each line begins with its priority, as in sd-daemon(3).
 */
#ifndef TALLY_BASE_LOG_OUTPUT_H
#define TALLY_BASE_LOG_OUTPUT_H

#include "base/log.h"

/* Open "stderr", "stdout" or the file with that path, and start the writer.
 * Call once, before other threads start. */
int log_output_start(
    const char *destination, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Instead of log_output_start(): send each line to syslog, with the facility
 * "daemon" and this name, which must remain valid. There is no writer, so this
 * survives fork(2). A line that syslog does not accept at once is dropped. Call
 * once, before other threads start. */
void log_output_use_syslog(const char *name);
/* Have the writer open the file again before it writes further lines. If that
 * fails, it logs an error and continues with the old file. Does not block. */
void log_output_reopen(void);
/* Wait up to two seconds for the queued lines to be written, and return whether
 * they were. Call before the process ends. Async-signal-safe. */
bool log_output_flush(void);
/* Flush and end the writer, unless it is blocked. */
void log_output_stop(void);
/* Return the number of lines that were dropped. */
uint64_t log_output_dropped(void);

/* Write a line to standard error only, with the time limits
 * of a fatal message. */
void log_output_stderr(const char *line);

/* Write a fatal message that ends with a newline. For log.c. */
void log_output_fatal(struct tally_bytes line);
/* Queue a line that ends with a newline. Bulk lines are written in batches, and
 * are the first to be dropped. For log.c. */
void log_output_add(
    enum tally_log_level level, bool is_bulk, struct tally_bytes line);

#endif
