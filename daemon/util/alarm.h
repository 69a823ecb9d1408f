/* SPDX-License-Identifier: Apache-2.0
 *
 * The active alarms of this process. The status exchange sends them to every
 * member, so they appear in any node's /status, cluster/alarms, metrics and
 * `tally doctor`. Alarms are not persistent. Any thread.
 *
 * An alarm reports a state that some module owns. Code that depends on the
 * state queries that module, and reads an alarm only to pass on its message.
 */
#ifndef TALLY_DAEMON_UTIL_ALARM_H
#define TALLY_DAEMON_UTIL_ALARM_H

#include <stddef.h>

#include "base/err.h"

enum alarm_kind {
#define X(id, ...) ALARM_##id,
#include "daemon/util/alarm_table.h"
#undef X
	ALARM_KINDS
};

/* The effect of an alarm on the verdict. */
enum alarm_impact {
	ALARM_DEGRADES,
	ALARM_DEGRADES_VOTER, /* on any other member, it is harmless */
	ALARM_HARMLESS,
};

/* The parts that members play in a write. An alarm may keep its member from
 * playing some of them. */
enum alarm_part {
	ALARM_RECEIVER = 1 << 0,    /* the node that the client uses */
	ALARM_LEADER = 1 << 1,      /* admits the write */
	ALARM_LOG_VOTER = 1 << 2,   /* a majority stores its log entry */
	ALARM_CHUNK_VOTER = 1 << 3, /* a majority stores a blob's chunks */
	ALARM_ANY_PART = (1 << 4) - 1,
};

enum { ALARM_MESSAGE_MAX = 255 };

/* Raise an alarm and log a warning, or only update the message if it is already
 * active. The message names the object and the cause. It is truncated, and
 * reduced to printable ASCII without double quotes or backslashes. */
void alarm_raise(enum alarm_kind kind, const char *fmt, ...) TALLY_PRINTF(2, 3);
/* Clear an alarm. Does nothing if it is not active. */
void alarm_clear(enum alarm_kind kind);
/* Return true if the alarm is active, and copy its message unless out is NULL.
 * out holds ALARM_MESSAGE_MAX + 1 bytes. */
bool alarm_get(enum alarm_kind kind, char *out);

const char *alarm_name(enum alarm_kind kind);
/* Return the next step for the named alarm, its impact, or the set of enum
 * alarm_part that it blocks. The name may come from a newer node. */
const char *alarm_action(const char *name);
enum alarm_impact alarm_impact(const char *name);
unsigned alarm_blocks(const char *name);

#endif
