// SPDX-License-Identifier: Apache-2.0
/* Error table lookups and message formatting. */
#include <config.h>

#include "base/err.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/redact.h"

static const struct err_row {
	int code;
	int sys;
	int http;
	const char *name;
	const char *text;
} err_rows[] = {
#define X(name, code, sys, http, text) {code, sys, http, #name, text},
#include "base/err_table.h"
#undef X
};

enum { ERR_ROWS = sizeof(err_rows) / sizeof(err_rows[0]) };

static const struct err_row *err_find(int err)
{
	for (size_t i = 0; i < ERR_ROWS; i++)
		if (err_rows[i].code == err)
			return &err_rows[i];
	return NULL;
}

const char *tally_err_text(int err)
{
	const struct err_row *row = err_find(err);

	if (err == 0)
		return "no error";
	return row ? row->text : "unknown error";
}

const char *tally_err_name(int err)
{
	const struct err_row *row = err_find(err);

	return row ? row->name : "TALLY_EINTERNAL";
}

int tally_err_by_name(const char *name)
{
	for (size_t i = 0; i < ERR_ROWS; i++)
		if (strcmp(err_rows[i].name, name) == 0)
			return err_rows[i].code;
	return 0;
}

int tally_err_errno(int err)
{
	const struct err_row *row = err_find(err);

	return row ? row->sys : EIO;
}

int tally_err_http(int err)
{
	const struct err_row *row = err_find(err);

	return row ? row->http : 500;
}

int tally_err_from_errno(int sys)
{
	switch (sys) {
	case ENOENT:
		return TALLY_ENOTFOUND;
	case EEXIST:
		return TALLY_EEXIST;
	case ENOTDIR:
		return TALLY_ENOTDIR;
	case EISDIR:
		return TALLY_EISDIR;
	case ENOTEMPTY:
		return TALLY_ENOTEMPTY;
	case ENAMETOOLONG:
		return TALLY_ENAMETOOLONG;
	case EINVAL:
		return TALLY_EINVAL;
	case ENOSPC:
	case EDQUOT:
		return TALLY_EFULL;
	case ENOMEM:
		return TALLY_ENOMEM;
	case EACCES:
	case EPERM:
		return TALLY_EPERM;
	case EAGAIN:
		return TALLY_EAGAIN;
	case EINTR:
		return TALLY_EINTR;
	case ECONNREFUSED:
	case ECONNRESET:
	case EPIPE:
		return TALLY_ECONN;
	default:
		return TALLY_EIO;
	}
}

int tally_fail(struct tally_errmsg *msg, int err, const char *fmt, ...)
{
	va_list ap;

	if (!msg)
		return err;
	va_start(ap, fmt);
	(void)vsnprintf(msg->text, sizeof(msg->text), fmt, ap);
	va_end(ap);
	tally_redact_string(msg->text);
	return err;
}

int tally_fail_errno(
    struct tally_errmsg *msg, const char *verb, const char *path)
{
	int sys = errno;

	return tally_fail(msg, tally_err_from_errno(sys), "cannot %s %s: %s",
	    verb, path, strerror(sys));
}

void tally_fail_prefix(struct tally_errmsg *msg, const char *fmt, ...)
{
	char old[sizeof(msg->text)];
	size_t used;
	va_list ap;
	int n;

	if (!msg)
		return;
	memcpy(old, msg->text, sizeof(old));
	va_start(ap, fmt);
	n = vsnprintf(msg->text, sizeof(msg->text), fmt, ap);
	va_end(ap);
	used = n < 0 ? 0 : (size_t)n;
	if (used < sizeof(msg->text))
		(void)snprintf(msg->text + used, sizeof(msg->text) - used,
		    ": %.*s", (int)sizeof(old) - 3, old);
	tally_redact_string(msg->text);
}

[[noreturn]] void tally_panic(const char *file, int line, const char *what)
{
	const int sys = errno;

	tally_log(TALLY_LOG_CRITICAL, "assertion failed", F_STR("what", what),
	    F_STR("file", file), F_I64("line", line), F_END);
	errno = sys; /* a handler of SIGABRT can recognize ENOMEM */
	abort();
}
