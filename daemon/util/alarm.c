// SPDX-License-Identifier: Apache-2.0
/* The alarm registry. */
#include <config.h>

#include "daemon/util/alarm.h"

#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#include "base/log.h"

static const struct alarm_row {
	const char *name;
	const char *action;
	enum alarm_impact impact;
	unsigned blocks;
} alarm_table[ALARM_KINDS] = {
#define X(id, name_, ...) {.name = name_, .action = __VA_ARGS__},
#include "daemon/util/alarm_table.h"
#undef X
};

static _Atomic bool alarm_active[ALARM_KINDS];
static pthread_mutex_t alarm_lock = PTHREAD_MUTEX_INITIALIZER;
static char alarm_messages[ALARM_KINDS][ALARM_MESSAGE_MAX + 1];

void alarm_raise(enum alarm_kind kind, const char *fmt, ...)
{
	char text[ALARM_MESSAGE_MAX + 1] = "";
	va_list ap;

	va_start(ap, fmt);
	(void)vsnprintf(text, sizeof(text), fmt, ap);
	va_end(ap);
	for (char *c = text; *c; c++) {
		if (*c == '"')
			*c = '\'';
		else if (*c < ' ' || *c > '~' || *c == '\\')
			*c = '?';
	}
	pthread_mutex_lock(&alarm_lock);
	memcpy(alarm_messages[kind], text, sizeof(text));
	pthread_mutex_unlock(&alarm_lock);
	if (!atomic_exchange(&alarm_active[kind], true))
		tally_log_event(TALLY_LOG_WARN, "alarm_raised", "alarm raised",
		    F_STR("alarm", alarm_name(kind)), F_STR("reason", text),
		    F_STR("action", alarm_table[kind].action), F_END);
}

void alarm_clear(enum alarm_kind kind)
{
	if (atomic_exchange(&alarm_active[kind], false))
		tally_log_event(TALLY_LOG_INFO, "alarm_cleared",
		    "alarm cleared", F_STR("alarm", alarm_name(kind)), F_END);
}

bool alarm_get(enum alarm_kind kind, char *out)
{
	if (!atomic_load(&alarm_active[kind]))
		return false;
	if (out) {
		pthread_mutex_lock(&alarm_lock);
		memcpy(out, alarm_messages[kind], ALARM_MESSAGE_MAX + 1);
		pthread_mutex_unlock(&alarm_lock);
	}
	return true;
}

const char *alarm_name(enum alarm_kind kind)
{
	return alarm_table[kind].name;
}

static const struct alarm_row *find_row(const char *name)
{
	static const struct alarm_row unknown = {
	    .action = "check the node's log"};

	for (int i = 0; i < ALARM_KINDS; i++)
		if (strcmp(alarm_table[i].name, name) == 0)
			return &alarm_table[i];
	return &unknown;
}

const char *alarm_action(const char *name)
{
	return find_row(name)->action;
}

enum alarm_impact alarm_impact(const char *name)
{
	return find_row(name)->impact;
}

unsigned alarm_blocks(const char *name)
{
	return find_row(name)->blocks;
}
