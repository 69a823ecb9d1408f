// SPDX-License-Identifier: Apache-2.0
/* Log levels, and the formatting of records as text and JSON. */
#include <config.h>

#include "base/log.h"

#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/clock.h"
#include "base/log_output.h"
#include "base/log_recent.h"
#include "base/redact.h"

enum {
	LOG_VALUE_MAX = 1500, /* escaped bytes; the rest becomes "..." */
	LOG_FIELD_MAX = LOG_VALUE_MAX + 128, /* with its key and punctuation */
	LOG_LINE_MAX = 8192,
	LOG_SELECTION_MAX = 512,
	LOG_SHOWN = 32, /* bytes of an invalid name to quote */
};

/* --- Levels and modules */

static const char *const level_names[TALLY_LOG_LEVELS] = {
    "DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL"};

/* The first rows stand for the logs, and the others for the source files whose
 * names contain one of the patterns. */
static const struct {
	const char *name;
	const char *patterns[3];
} modules[] = {
    [TALLY_LOG_SERVER] = {"server", {NULL}},
    [TALLY_LOG_ACCESS] = {"access", {NULL}},
    [TALLY_LOG_SLOW] = {"slow", {NULL}},
    [TALLY_LOG_SECURITY] = {"security", {NULL}},
    {"api", {"daemon/api/", "daemon/handlers/"}},
    {"archive", {"src/repo/journal", "daemon/recovery/scheduler"}},
    {"backup",
	{"src/repo/", "daemon/recovery/backup", "daemon/recovery/restore"}},
    {"blob", {"src/blob/", "daemon/blob/"}},
    {"cluster", {"daemon/cluster/"}},
    {"http", {"daemon/http/"}},
    {"raft", {"daemon/consensus/"}},
    {"snapshot", {"daemon/snapshot/"}},
    {"store", {"src/store/", "daemon/apply/", "daemon/repair/"}},
    {"transport", {"daemon/transport/"}},
};

enum { MODULES = sizeof(modules) / sizeof(modules[0]) };

/* Levels are stored relative to the default, which is TALLY_LOG_INFO. */
static atomic_int module_levels[MODULES];
static atomic_int lowest_level;
static _Atomic enum tally_log_format output_format = TALLY_LOG_TEXT;
static char selection[LOG_SELECTION_MAX]; /* ",a,b,", or empty */
static _Atomic uint64_t counts[TALLY_LOG_LEVELS];

static bool is_named(struct tally_bytes text, const char *name)
{
	return text.len == strlen(name) &&
	       strncasecmp((const char *)text.p, name, text.len) == 0;
}

int tally_log_level_find(struct tally_bytes name)
{
	for (int i = 0; i < TALLY_LOG_LEVELS; i++)
		if (is_named(name, level_names[i]))
			return i;
	return is_named(name, "warn") ? TALLY_LOG_WARN : -1;
}

uint64_t tally_log_count(enum tally_log_level level)
{
	return counts[level];
}

static size_t module_of(const char *file)
{
	for (size_t i = TALLY_LOG_NAMES; i < MODULES; i++)
		for (size_t j = 0; j < 3 && modules[i].patterns[j]; j++)
			if (strstr(file, modules[i].patterns[j]))
				return i;
	return TALLY_LOG_SERVER;
}

static struct tally_bytes trim(struct tally_bytes text)
{
	while (text.len && *text.p == ' ')
		text = tally_bytes(text.p + 1, text.len - 1);
	while (text.len && text.p[text.len - 1] == ' ')
		text.len--;
	return text;
}

static int shown(struct tally_bytes name)
{
	return name.len < LOG_SHOWN ? (int)name.len : LOG_SHOWN;
}

static int find_module(
    struct tally_bytes name, size_t *out, struct tally_errmsg *msg)
{
	char list[160] = "";

	for (*out = 0; *out < MODULES; ++*out) {
		const size_t len = strlen(list);

		if (is_named(name, modules[*out].name))
			return 0;
		(void)snprintf(list + len, sizeof(list) - len, "%s%s",
		    len ? ", " : "", modules[*out].name);
	}
	return tally_fail(msg, TALLY_EINVAL,
	    "must name one of the modules %s, not '%.*s'", list, shown(name),
	    (const char *)name.p);
}

/* Store the level of each module in out, and the default in out[MODULES]. */
static int parse_levels(
    const char *text, int out[MODULES + 1], struct tally_errmsg *msg)
{
	for (size_t i = 0; i <= MODULES; i++)
		out[i] = i < MODULES ? -1 : TALLY_LOG_INFO;
	do {
		const size_t len = strcspn(text, ",");
		struct tally_bytes word = tally_bytes(text, len);
		size_t module = MODULES;

		if (memchr(text, '=', len) &&
		    find_module(
			trim(tally_bytes_cut(&word, '=')), &module, msg))
			return TALLY_EINVAL;
		out[module] = tally_log_level_find(trim(word));
		if (out[module] < 0)
			return tally_fail(msg, TALLY_EINVAL,
			    "must be one of debug, info, warning, error, critical, not '%.*s'",
			    shown(word), word.len ? (const char *)word.p : "");
		text += len;
	} while (*text++);
	for (size_t i = 0; i < MODULES; i++)
		if (out[i] < 0)
			out[i] = out[MODULES];
	return 0;
}

int tally_log_check_levels(const char *levels, struct tally_errmsg *msg)
{
	int unused[MODULES + 1];

	return parse_levels(levels, unused, msg);
}

void tally_log_setup(const char *levels, enum tally_log_format format)
{
	int parsed[MODULES + 1], lowest = TALLY_LOG_CRITICAL;
	struct tally_errmsg msg;
	const int err = parse_levels(levels, parsed, &msg);

	tally_assert(!err);
	for (size_t i = 0; i < MODULES; i++) {
		module_levels[i] = parsed[i] - TALLY_LOG_INFO;
		if (parsed[i] < lowest)
			lowest = parsed[i];
	}
	lowest_level = lowest - TALLY_LOG_INFO;
	output_format = format;
}

void tally_log_select_fields(const char *fields)
{
	selection[0] = '\0';
	if (*fields)
		(void)snprintf(selection, sizeof(selection), ",%s,", fields);
}

static bool is_selected(const char *key)
{
	const size_t len = strlen(key);

	for (const char *p = selection; (p = strstr(p, key)); p += len)
		if (p[-1] == ',' && p[len] == ',')
			return true;
	return false;
}

/* --- Values. Each function writes at q and returns the new end. */

/* The length of the multibyte sequence that begins with this byte, or 0. */
static size_t sequence_len(uint8_t first)
{
	if (first < 0xc0)
		return 0;
	if (first < 0xe0)
		return 2;
	return first < 0xf0 ? 3 : 4;
}

/* Return the length of the UTF-8 sequence at p, or 0 if it is invalid (RFC
 * 3629, section 4). */
static size_t decode_utf8(const uint8_t *p, size_t left, uint32_t *out)
{
	static const uint32_t smallest[] = {0, 0, 0x80, 0x800, 0x10000};
	const size_t len = sequence_len(*p);
	uint32_t c = *p & (0x7fU >> len);

	if (!len || len > left || *p > 0xf4)
		return 0;
	for (size_t i = 1; i < len; i++) {
		if ((p[i] & 0xc0) != 0x80)
			return 0;
		c = c << 6 | (p[i] & 0x3f);
	}
	*out = c;
	return c < smallest[len] || c > 0x10ffff || (c >= 0xd800 && c < 0xe000)
		   ? 0
		   : len;
}

/* Controls, line separators and bidirectional overrides can forge or disguise
 * a line in a terminal. */
static bool is_unprintable(uint32_t c)
{
	return c < 0x20 || (c >= 0x7f && c < 0xa0) ||
	       (c >= 0x2028 && c <= 0x202e) || (c >= 0x2066 && c <= 0x2069);
}

/* Report whether eight bytes are all printable ASCII other than a quote or a
 * backslash (Warren, Hacker's Delight, section 6-1). */
static bool is_plain(uint64_t w)
{
	const uint64_t ones = UINT64_MAX / 0xff;

	return !((w | (w + ones) | (w - 0x20 * ones) |
		     ((w ^ '"' * ones) - ones) | ((w ^ '\\' * ones) - ones)) &
		 0x80 * ones);
}

/* Write the character at *at, which is not printable ASCII, and pass it. */
static char *put_special(char *q, struct tally_bytes text, size_t *at)
{
	const uint8_t *p = text.p + *at;
	uint32_t c = *p;
	const size_t len = c >= 0x80 ? decode_utf8(p, text.len - *at, &c) : 1;

	*at += len ? len : 1;
	if (!len || is_unprintable(c))
		return q + sprintf(q, "\\u%04x", len ? c : 0xfffd);
	return mempcpy(q, p, len);
}

/* Write a JSON string (RFC 8259, section 7). Invalid bytes become U+FFFD. */
static char *put_quoted(char *q, struct tally_bytes text)
{
	const char *const limit = q + LOG_VALUE_MAX;
	size_t i = 0;

	*q++ = '"';
	while (i < text.len && q < limit) {
		const uint8_t c = text.p[i];

		if (text.len - i >= 8 && limit - q >= 8 &&
		    is_plain(get_le64(text.p + i))) {
			q = mempcpy(q, text.p + i, 8);
			i += 8;
			continue;
		}
		if (c >= 0x20 && c < 0x7f) {
			if (c == '"' || c == '\\')
				*q++ = '\\';
			*q++ = (char)c;
			i++;
			continue;
		}
		q = put_special(q, text, &i);
	}
	return stpcpy(q, i < text.len ? "...\"" : "\"");
}

static bool needs_quotes(struct tally_bytes text)
{
	for (size_t i = 0; i < text.len; i++)
		if (text.p[i] <= ' ' || text.p[i] >= 0x7f || text.p[i] == '"' ||
		    text.p[i] == '=' || text.p[i] == '\\')
			return true;
	return !text.len || text.len > LOG_VALUE_MAX;
}

static char *put_number(char *q, uint64_t v, size_t min_digits)
{
	char digits[20];
	size_t n = 0;

	for (; v || n < min_digits; v /= 10)
		digits[sizeof(digits) - ++n] = (char)('0' + v % 10);
	return mempcpy(q, digits + sizeof(digits) - n, n);
}

/* Return the current time. It is formatted at most once per millisecond. */
static const char *timestamp(void)
{
	static thread_local char text[32];
	static thread_local tally_msec formatted_ms;
	const tally_nsec now = tally_clock_real_ns();

	if (!*text || now / NS_PER_MS != formatted_ms)
		tally_clock_rfc3339(now, text);
	formatted_ms = now / NS_PER_MS;
	return text;
}

/* --- Lines */

struct record {
	const char *timestamp, *level, *module, *event, *message;
};

struct line {
	bool is_json;
	bool is_filtered; /* has only the selected fields */
	char *end;
	char text[LOG_LINE_MAX];
};

/* Begin a field. Returns false if it is not selected or might not fit. */
static bool add_key(struct line *l, const char *key)
{
	char *q = l->end;

	if (q + LOG_FIELD_MAX > l->text + LOG_LINE_MAX ||
	    (l->is_filtered && !is_selected(key)))
		return false;
	if (l->is_json && q > l->text + 1)
		*q++ = ',';
	*q++ = l->is_json ? '"' : ' ';
	q = stpcpy(q, key);
	if (l->is_json)
		*q++ = '"';
	*q++ = l->is_json ? ':' : '=';
	l->end = q;
	return true;
}

static void add_bytes(struct line *l, const char *key, struct tally_bytes value)
{
	if (!add_key(l, key))
		return;
	l->end = l->is_json || needs_quotes(value)
		     ? put_quoted(l->end, value)
		     : mempcpy(l->end, value.p, value.len);
}

static void add_string(struct line *l, const char *key, const char *value)
{
	if (value)
		add_bytes(l, key, tally_bytes_str(value));
}

static void add_number(struct line *l, const char *key, int kind, uint64_t v)
{
	if ((kind == TALLY_F_COUNT && !v) || !add_key(l, key))
		return;
	if (kind == TALLY_F_I64 && v > INT64_MAX) {
		*l->end++ = '-';
		v = 0 - v;
	}
	l->end = put_number(l->end, kind == TALLY_F_MS ? v / NS_PER_MS : v, 1);
	if (kind == TALLY_F_MS) {
		*l->end++ = '.';
		l->end = put_number(l->end, v % NS_PER_MS / NS_PER_US, 3);
	}
}

static void add_fields(struct line *l, va_list ap)
{
	for (int kind; (kind = va_arg(ap, int)) != TALLY_F_END;) {
		const char *key = va_arg(ap, const char *);
		struct tally_bytes bytes;

		if (kind == TALLY_F_STR) {
			add_string(l, key, va_arg(ap, const char *));
		} else if (kind == TALLY_F_BYTES) {
			bytes = va_arg(ap, struct tally_bytes);
			if (bytes.len)
				add_bytes(l, key, bytes);
		} else if (kind == TALLY_F_I64) {
			add_number(l, key, kind, (uint64_t)va_arg(ap, int64_t));
		} else {
			add_number(l, key, kind, va_arg(ap, uint64_t));
		}
	}
}

static struct tally_bytes format_line(struct line *l, bool is_json,
    bool is_filtered, const struct record *r, va_list fields)
{
	va_list ap;

	l->is_json = is_json;
	l->is_filtered = is_filtered;
	l->end = l->text;
	if (is_json) {
		*l->end++ = '{';
		add_string(l, "timestamp", r->timestamp);
		add_string(l, "level", r->level);
		add_string(l, "target", r->module);
		add_string(l, "message", r->message);
	} else {
		l->end = stpcpy(stpcpy(l->end, r->timestamp), " ");
		l->end = stpcpy(stpcpy(l->end, r->level), " ");
		l->end = mempcpy(
		    l->end, r->message, strnlen(r->message, LOG_VALUE_MAX));
	}
	va_copy(ap, fields);
	add_fields(l, ap);
	va_end(ap);
	add_string(l, "event", r->event);
	l->end = stpcpy(l->end, is_json ? "}\n" : "\n");
	return tally_bytes(
	    l->text, tally_redact(l->text, (size_t)(l->end - l->text)));
}

/* The line has all its fields, because it may be the only evidence. */
static void log_fatal(struct line *l, const struct record *r, va_list fields)
{
	log_output_fatal(
	    format_line(l, output_format == TALLY_LOG_JSON, false, r, fields));
	counts[TALLY_LOG_CRITICAL]++;
	log_recent_try_add(
	    TALLY_LOG_SERVER, format_line(l, true, false, r, fields));
}

void tally_log_to(enum tally_log_name log, const char *file,
    enum tally_log_level level, const char *event, const char *msg, ...)
{
	const int relative = (int)level - TALLY_LOG_INFO;
	struct tally_bytes text;
	struct record record;
	bool is_wanted, is_json;
	struct line line;
	size_t module;
	va_list ap;

	if (log == TALLY_LOG_SERVER && relative < lowest_level)
		return;
	module = log == TALLY_LOG_SERVER ? module_of(file) : log;
	is_wanted = relative >= module_levels[module];
	if (log == TALLY_LOG_SERVER && !is_wanted)
		return;
	record = (struct record){
	    timestamp(), level_names[level], modules[module].name, event, msg};
	va_start(ap, msg);
	if (level == TALLY_LOG_CRITICAL) {
		log_fatal(&line, &record, ap);
		va_end(ap);
		return;
	}
	text = format_line(&line, true, false, &record, ap);
	if (log != TALLY_LOG_SERVER) /* these logs ignore the levels */
		log_recent_add(log, text);
	if (is_wanted && log != TALLY_LOG_ACCESS) {
		log_recent_add(TALLY_LOG_SERVER, text);
		counts[level]++;
	}
	is_json = output_format == TALLY_LOG_JSON;
	if (is_wanted && (!is_json || *selection))
		text = format_line(&line, is_json, *selection, &record, ap);
	va_end(ap);
	if (is_wanted)
		log_output_add(level, log == TALLY_LOG_ACCESS, text);
}

[[noreturn]] void tally_die(const char *msg, const char *what, int err)
{
	tally_log(
	    TALLY_LOG_CRITICAL, msg, F_STR("what", what), F_ERR(err), F_END);
	abort();
}
