// SPDX-License-Identifier: Apache-2.0
/* Parses the audit trail and verifies its hash chain. */
#include <config.h>

#include "audit/audit_priv.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"

void audit_chain_hash(const uint8_t before[AUDIT_HASH_LEN],
    struct tally_bytes line, uint8_t out[AUDIT_HASH_LEN])
{
	crypto_generichash_state st;

	(void)crypto_generichash_init(&st, NULL, 0, AUDIT_HASH_LEN);
	(void)crypto_generichash_update(&st, before, AUDIT_HASH_LEN);
	(void)crypto_generichash_update(&st, line.p, line.len);
	(void)crypto_generichash_final(&st, out, AUDIT_HASH_LEN);
}

static bool audit_unhex(const uint8_t *p, uint8_t out[AUDIT_HASH_LEN])
{
	size_t len;

	return sodium_hex2bin(out, AUDIT_HASH_LEN, (const char *)p,
		   AUDIT_HEX_LEN, NULL, &len, NULL) == 0 &&
	       len == AUDIT_HASH_LEN;
}

bool audit_parse(struct tally_bytes line, struct audit_line *out)
{
	static const char begin[] = "{\"n\":";
	const size_t tail = sizeof(AUDIT_CHAIN) - 1 + AUDIT_HEX_LEN + 2;
	size_t i = sizeof(begin) - 1;

	if (line.len < i + tail + 1 || memcmp(line.p, begin, i) != 0 ||
	    memcmp(line.p + line.len - 2, "\"}", 2) != 0)
		return false;
	out->body = tally_bytes(line.p, line.len - tail);
	out->n = 0;
	for (; line.p[i] >= '0' && line.p[i] <= '9' && i < 24; i++)
		out->n = out->n * 10 + (uint64_t)(line.p[i] - '0');
	return line.p[i] == ',' &&
	       memcmp(line.p + out->body.len, AUDIT_CHAIN,
		   sizeof(AUDIT_CHAIN) - 1) == 0 &&
	       audit_unhex(line.p + line.len - 2 - AUDIT_HEX_LEN, out->chain);
}

void audit_path(const char *dir, uint64_t first, char out[AUDIT_PATH_MAX])
{
	if (first == UINT64_MAX)
		(void)snprintf(out, AUDIT_PATH_MAX, "%s/" AUDIT_CURRENT, dir);
	else
		(void)snprintf(out, AUDIT_PATH_MAX, "%s/audit.%" PRIu64 ".log",
		    dir, first);
}

static int audit_cmp(const void *a, const void *b)
{
	uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

	return x < y ? -1 : x > y;
}

int audit_files(const char *dir, uint64_t **out, size_t *out_n)
{
	DIR *d = opendir(dir);
	const struct dirent *e;

	*out = NULL;
	*out_n = 0;
	if (!d)
		return tally_err_from_errno(errno);
	while ((e = readdir(d))) {
		uint64_t first = UINT64_MAX;
		int end = 0;

		if (strcmp(e->d_name, AUDIT_CURRENT) != 0 &&
		    (sscanf(e->d_name, "audit.%" SCNu64 ".log%n", &first,
			 &end) != 1 ||
			!end || e->d_name[end]))
			continue;
		*out = tally_realloc(*out, (*out_n + 1) * sizeof(**out));
		(*out)[(*out_n)++] = first;
	}
	(void)closedir(d);
	if (*out_n)
		qsort(*out, *out_n, sizeof(**out), audit_cmp);
	return 0;
}

struct tally_bytes audit_member(struct tally_bytes line, const char *name)
{
	const uint8_t *p = memmem(line.p, line.len, name, strlen(name));
	const uint8_t *end;

	if (!p)
		return tally_bytes(NULL, 0);
	p += strlen(name);
	end = memchr(p, '"', (size_t)(line.p + line.len - p));
	return tally_bytes(p, end ? (size_t)(end - p) : 0);
}

bool audit_is_event(const struct audit_line *line, const char *event)
{
	return tally_bytes_eq(
	    audit_member(line->body, ",\"event\":\""), tally_bytes_str(event));
}

/* Pass each complete line to fn until that returns the reason for a failure. */
static int audit_read_file(const char *path,
    const char *(*fn)(struct tally_bytes text, void *arg), void *arg,
    struct tally_errmsg *msg)
{
	FILE *f = fopen(path, "re");
	const char *why = NULL;
	char *text = NULL;
	size_t size = 0;
	unsigned at = 0;
	ssize_t len;

	if (!f)
		return tally_fail(msg, tally_err_from_errno(errno), "%s: %s",
		    path, strerror(errno));
	while (!why && (len = getline(&text, &size, f)) > 0) {
		at++;
		if (text[len - 1] != '\n')
			break; /* write in progress */
		why = fn(tally_bytes(text, (size_t)len - 1), arg);
	}
	free(text);
	(void)fclose(f);
	return why ? tally_fail(msg, TALLY_ECORRUPT, "%s:%u: %s", path, at, why)
		   : 0;
}

static const char *on_search_line(struct tally_bytes text, void *arg)
{
	const struct audit_anchor *anchor = arg;
	struct audit_line line;

	return audit_parse(text, &line) && line.n == anchor->last &&
		       memcmp(line.chain, anchor->chain, AUDIT_HASH_LEN) == 0
		   ? "found"
		   : NULL;
}

bool audit_has_anchor(const char *dir, const struct audit_anchor *anchor)
{
	struct audit_anchor wanted = *anchor;
	struct tally_errmsg ignored;
	char path[AUDIT_PATH_MAX];
	bool is_found = false;
	uint64_t *files;
	size_t n;

	if (audit_files(dir, &files, &n))
		return false;
	while (n && !is_found) {
		audit_path(dir, files[--n], path);
		is_found = audit_read_file(path, on_search_line, &wanted,
			       &ignored) == TALLY_ECORRUPT;
	}
	free(files);
	return is_found;
}

struct audit_verifier {
	const struct audit_anchor *anchor;
	uint64_t from;
	uint8_t chain[AUDIT_HASH_LEN];
	struct audit_report *report;
};

/* Return NULL or the defect. The oldest line supplies the initial
 * chain value. */
static const char *audit_check(
    struct audit_verifier *v, const struct audit_line *line)
{
	const uint64_t previous = v->report->last;
	uint8_t chain[AUDIT_HASH_LEN];

	if (!previous) {
		const struct tally_bytes before = audit_member(
		    line->body, ",\"event\":\"file\",\"before\":\"");

		if (before.len != AUDIT_HEX_LEN ||
		    !audit_unhex(before.p, v->chain))
			return "file header is missing";
	}
	if (previous ? line->n != previous + 1
		     : v->anchor->last &&
			   line->n > MAX(v->anchor->first, v->from + 1))
		return "lines are missing before this one";
	audit_chain_hash(v->chain, line->body, chain);
	if (memcmp(chain, line->chain, sizeof(chain)) != 0)
		return "this line, or the one before it, was changed";
	if (line->n == v->anchor->last &&
	    memcmp(chain, v->anchor->chain, sizeof(chain)) != 0)
		return "the lines up to this one differ from the anchor in the store";
	if (audit_is_event(line, "gap") &&
	    tally_bytes_eq(audit_member(line->body, ",\"reason\":\""),
		tally_bytes_str("altered")))
		return "the lines before this one were shortened or rewritten while tallyd was stopped";
	return NULL;
}

static const char *on_verify_line(struct tally_bytes text, void *arg)
{
	struct audit_verifier *v = arg;
	struct audit_report *report = v->report;
	struct audit_line line;
	struct tally_bytes when;
	const char *why;

	if (!audit_parse(text, &line))
		return report->last < v->from ? NULL : "malformed audit record";
	why = line.n > v->from || report->last > v->from ? audit_check(v, &line)
							 : NULL;
	if (why)
		return why;
	memcpy(v->chain, line.chain, sizeof(v->chain));
	when = audit_member(line.body, AUDIT_TIME);
	(void)snprintf(report->until, sizeof(report->until), "%.*s",
	    (int)when.len, when.len ? (const char *)when.p : "");
	if (!report->last) {
		report->first = line.n;
		memcpy(report->since, report->until, sizeof(report->since));
	}
	report->last = line.n;
	report->is_stopped = audit_is_event(&line, "stop");
	if (line.n > v->from && audit_is_event(&line, "gap")) {
		report->gaps++;
		report->last_gap = line.n;
	}
	if (line.n > v->from && audit_is_event(&line, "overrun")) {
		report->overruns++;
		report->last_overrun = line.n;
	}
	return NULL;
}

int audit_verify(const char *dir, const struct audit_anchor *anchor,
    uint64_t from, struct audit_report *out, struct tally_errmsg *msg)
{
	struct audit_verifier v = {
	    .anchor = anchor, .from = from, .report = out};
	char path[AUDIT_PATH_MAX];
	uint64_t *files;
	size_t n;
	int err = audit_files(dir, &files, &n);

	*out = (struct audit_report){0};
	if (err && err != TALLY_ENOTFOUND)
		return tally_fail(msg, err, "%s: %s", dir, tally_err_text(err));
	err = 0;
	for (size_t i = 0; !err && i < n; i++) {
		audit_path(dir, files[i], path);
		err = audit_read_file(path, on_verify_line, &v, msg);
	}
	free(files);
	(void)sodium_bin2hex(
	    out->chain, sizeof(out->chain), v.chain, sizeof(v.chain));
	if (err)
		return err;
	if (out->last < anchor->last)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s: lines %" PRIu64 " to %" PRIu64
		    " are missing, according to the anchor in the store",
		    dir, out->last ? out->last + 1 : anchor->first,
		    anchor->last);
	if (!n)
		return tally_fail(
		    msg, TALLY_ENOTFOUND, "no audit trail in %s", dir);
	if (!out->last)
		return tally_fail(
		    msg, TALLY_ECORRUPT, "%s: the audit trail is empty", dir);
	return from > out->last
		   ? tally_fail(msg, TALLY_ERANGE,
			 "%s: the last line has the number %" PRIu64, dir,
			 out->last)
		   : 0;
}
