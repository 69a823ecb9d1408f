/* SPDX-License-Identifier: Apache-2.0
 *
 * Backup schedules: a fixed interval, or the five fields of crontab(5)
 * in UTC. */
#ifndef TALLY_REPO_RETENTION_SCHEDULE_H
#define TALLY_REPO_RETENTION_SCHEDULE_H

#include <stdint.h>

#include "base/err.h"

enum { SCHEDULE_FIELDS = 5 };

struct schedule {
	int64_t interval_s; /* 0 for a crontab expression */
	/* One bit per minute, hour, day of month, month and day of week. */
	uint64_t fields[SCHEDULE_FIELDS];
	bool is_either_day; /* both day fields are restricted */
};

/* Parse a duration such as "6h", a crontab expression with numbers, lists,
 * ranges and steps, or @hourly, @daily, @weekly or @monthly. Returns
 * TALLY_EINVAL if it is malformed or never matches. */
int schedule_parse(const char *text, struct schedule *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return the first scheduled time after after_s (both in seconds since 1970),
 * or INT64_MAX if there is none. Intervals count from 1970. */
int64_t schedule_next(const struct schedule *s, int64_t after_s);

#endif
