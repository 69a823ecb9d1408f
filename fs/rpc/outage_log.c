// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/rpc/outage_log.h"

#include <stdatomic.h>

#include "base/hash.h"
#include "base/log.h"

/* Returns false if the reason is already known, or the table is full. */
static bool add_reason(struct outage_log *log, const char *reason)
{
	const uint64_t hash = tally_hash(tally_bytes_str(reason)) | 1;

	for (int i = 0; i < OUTAGE_LOG_REASONS; i++) {
		uint64_t old = 0;

		if (atomic_compare_exchange_strong(&log->hashes[i], &old, hash))
			return true;
		if (old == hash)
			break;
	}
	return false;
}

void outage_log_failure(
    struct outage_log *log, const char *source, const char *reason)
{
	if (add_reason(log, reason))
		tally_log(TALLY_LOG_WARN, "daemon is unreachable",
		    F_STR("source", source), F_STR("reason", reason), F_END);
}

void outage_log_end(struct outage_log *log, const char *source)
{
	if (!log->hashes[0] || !atomic_exchange(&log->hashes[0], 0))
		return;
	for (int i = 1; i < OUTAGE_LOG_REASONS; i++)
		log->hashes[i] = 0;
	tally_log(TALLY_LOG_INFO, "daemon is reachable again",
	    F_STR("source", source), F_END);
}
