// SPDX-License-Identifier: Apache-2.0
/* Text and JSON log line formatting. */
#include <config.h>

#include "base/log.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"

enum { LOG_LINE_MAX = 4096 };

static const char *const log_names[] = {"debug", "info", "warn", "error"};

static _Atomic enum tally_log_level log_min_level = TALLY_LOG_INFO;
static _Atomic enum tally_log_format log_format = TALLY_LOG_TEXT;

struct log_line {
	char text[LOG_LINE_MAX];
	size_t len;
};

void tally_log_setup(
    enum tally_log_level min_level, enum tally_log_format format)
{
	log_min_level = min_level;
	log_format = format;
}

static void log_put(struct log_line *l, const char *s, size_t n)
{
	if (n > LOG_LINE_MAX - 2 - l->len)
		n = LOG_LINE_MAX - 2 - l->len;
	memcpy(l->text + l->len, s, n);
	l->len += n;
}

static void log_str(struct log_line *l, const char *s)
{
	log_put(l, s, strlen(s));
}

/* Append s as a JSON string. The text format uses the same quoting. */
static void log_quoted(struct log_line *l, const char *s)
{
	char esc[8];

	log_str(l, "\"");
	for (; *s; s++) {
		unsigned char c = (unsigned char)*s;

		if (c == '"' || c == '\\') {
			(void)snprintf(esc, sizeof(esc), "\\%c", c);
			log_str(l, esc);
		} else if (c < 0x20 || c == 0x7f) {
			(void)snprintf(esc, sizeof(esc), "\\u%04x", c);
			log_str(l, esc);
		} else {
			log_put(l, s, 1);
		}
	}
	log_str(l, "\"");
}

static bool log_needs_quotes(const char *s)
{
	if (!*s)
		return true;
	for (; *s; s++)
		if ((unsigned char)*s <= 0x20 || *s == '"' || *s == 0x7f)
			return true;
	return false;
}

static void log_value(struct log_line *l, const char *s, bool is_text)
{
	if (is_text && (log_format == TALLY_LOG_JSON || log_needs_quotes(s)))
		log_quoted(l, s);
	else
		log_str(l, s);
}

static void log_field(
    struct log_line *l, const char *key, const char *value, bool is_text)
{
	if (log_format == TALLY_LOG_JSON) {
		log_str(l, ",");
		log_quoted(l, key);
		log_str(l, ":");
	} else {
		log_str(l, " ");
		log_str(l, key);
		log_str(l, "=");
	}
	log_value(l, value, is_text);
}

static void log_head(
    struct log_line *l, enum tally_log_level level, const char *msg)
{
	char when[32];

	tally_clock_rfc3339(tally_clock_real_ns(), when);
	if (log_format == TALLY_LOG_JSON) {
		log_str(l, "{\"time\":\"");
		log_str(l, when);
		log_str(l, "\",\"level\":\"");
		log_str(l, log_names[level]);
		log_str(l, "\",\"msg\":");
		log_quoted(l, msg);
		return;
	}
	log_str(l, when);
	log_str(l, " ");
	log_str(l, log_names[level]);
	log_str(l, " ");
	log_str(l, msg);
}

static void log_fields(struct log_line *l, va_list ap)
{
	char num[24];

	for (;;) {
		int kind = va_arg(ap, int);
		const char *key;

		if (kind == TALLY_F_END)
			return;
		key = va_arg(ap, const char *);
		if (kind == TALLY_F_STR) {
			log_field(l, key, va_arg(ap, const char *), true);
			continue;
		}
		if (kind == TALLY_F_U64)
			(void)snprintf(
			    num, sizeof(num), "%" PRIu64, va_arg(ap, uint64_t));
		else
			(void)snprintf(
			    num, sizeof(num), "%" PRId64, va_arg(ap, int64_t));
		log_field(l, key, num, false);
	}
}

void tally_log(enum tally_log_level level, const char *msg, ...)
{
	struct log_line l;
	ssize_t n;
	va_list ap;

	if (level < log_min_level)
		return;
	l.len = 0;
	log_head(&l, level, msg);
	va_start(ap, msg);
	log_fields(&l, ap);
	va_end(ap);
	if (log_format == TALLY_LOG_JSON)
		l.text[l.len++] = '}';
	l.text[l.len++] = '\n';
	n = write(STDERR_FILENO, l.text, l.len); /* keeps lines intact */
	(void)n;
}

_Noreturn void tally_die(const char *msg, const char *what, int err)
{
	tally_log(TALLY_LOG_ERROR, msg, F_STR("what", what), F_ERR(err), F_END);
	abort();
}
