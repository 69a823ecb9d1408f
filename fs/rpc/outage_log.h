/* SPDX-License-Identifier: Apache-2.0
 *
 * Logs why the daemon is unreachable. The first reason of an outage is often
 * not the one that needs attention: a proxy refuses connections while it
 * restarts, and then serves the wrong site. So each reason is logged once per
 * outage, up to a limit. Thread-safe.
 */
#ifndef TALLY_FS_RPC_OUTAGE_LOG_H
#define TALLY_FS_RPC_OUTAGE_LOG_H

#include <stdint.h>

enum { OUTAGE_LOG_REASONS = 16 };

/* Initially zero. */
struct outage_log {
	_Atomic uint64_t hashes[OUTAGE_LOG_REASONS]; /* of reasons; 0 = free */
};

/* A request to source got no response, for this reason. */
void outage_log_failure(
    struct outage_log *log, const char *source, const char *reason);
/* The daemon has responded. Logs that if a failure was logged before. */
void outage_log_end(struct outage_log *log, const char *source);

#endif
