/* SPDX-License-Identifier: Apache-2.0
 *
 * The verdict on a node and its cluster, and the thresholds that lead to it.
 * tallyd(8) documents them. All functions are pure.
 */
#ifndef TALLY_DAEMON_STATUS_VERDICT_H
#define TALLY_DAEMON_STATUS_VERDICT_H

#include "daemon/cluster/cluster.h"
#include "daemon/status/activity.h"

struct status;

/* The verdict follows from the most severe reason. */
enum verdict_severity {
	VERDICT_NOTICE,   /* healthy */
	VERDICT_WARNING,  /* degraded */
	VERDICT_CRITICAL, /* unavailable */
};

enum {
	VERDICT_REASONS_MAX = 24,
	VERDICT_SESSIONS_MIN = 100, /* fewer lock sessions are never a leak */
};

struct verdict_reason {
	enum verdict_severity severity;
	char kind[MSG_ALARM_KIND_MAX + 1];
	char name[MSG_NAME_MAX + 1]; /* of the node that it concerns */
	char message[MSG_ALARM_TEXT_MAX + 1];
	const char *action; /* static, or in the arena of the status */
};

/* Zero-initialize. The most severe reasons come first. */
struct verdict {
	struct verdict_reason reasons[VERDICT_REASONS_MAX];
	size_t n;
};

/* The measurements of one node. */
struct verdict_load {
	const char *name;
	struct activity_window minute;
	double memory_percent, disk_percent, store_percent;
	bool is_disk_full, is_store_full; /* then there is an alarm instead */
	uint64_t connections, max_connections;
	uint64_t active_writes;
	uint64_t sessions, api_keys;
};

/* Add a reason. If the list is full, the least severe one is dropped. */
void verdict_add(struct verdict *v, enum verdict_severity severity,
    const char *kind, const char *name, const char *action, const char *fmt,
    ...) TALLY_PRINTF(6, 7);
/* Add a reason for each threshold that is exceeded. */
void verdict_check_load(struct verdict *v, const struct verdict_load *load);
void verdict_check_thresholds(struct verdict *v, const struct status *s);
/* Add all reasons: those of readiness, alarms, redundancy and thresholds. */
void verdict_judge(struct verdict *v, const struct status *s);

/* Return "healthy", "degraded" or "unavailable". */
const char *verdict_name(const struct verdict *v);
const char *verdict_severity_name(enum verdict_severity severity);

/* Ratings of single figures. The strings are static. */
const char *verdict_rate_lag(int64_t lag_ms);
const char *verdict_rate_connections(uint64_t open, uint64_t max);
const char *verdict_rate_writes(uint64_t active);

#endif
