/* SPDX-License-Identifier: Apache-2.0
 *
 * The alarm history_window. Every node derives it from the replicated state and
 * the time, so it needs no record of its own. Its message goes to all members,
 * the log and any client that may read the status, and so names no path. API
 * thread only.
 */
#ifndef TALLY_DAEMON_STATUS_HISTORY_ALARM_H
#define TALLY_DAEMON_STATUS_HISTORY_ALARM_H

#include "daemon/service/host.h"
#include "daemon/util/arena.h"

extern const struct service history_alarm_service;

/* Raise or clear the alarm, in constant time. Returns false if this node has no
 * current copy of the data to judge. */
bool history_alarm_update(struct host *h);
/* Return the next step for the active alarm, allocated in arena. Each command
 * in it clears the alarm. If shows_paths, it names the path that uses the most,
 * which may be any tenant's. */
const char *history_alarm_action(
    struct host *h, bool shows_paths, struct arena *arena);

#endif
