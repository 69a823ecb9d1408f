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

struct audit_verifier {
	uint8_t chain[AUDIT_HASH_LEN];
	uint64_t n; /* last sequence number; 0 at the start */
	struct audit_report *report;
};

/* Return the text between name and the next quote. */
static struct tally_bytes audit_member(
    struct tally_bytes line, const char *name)
{
	const uint8_t *p = memmem(line.p, line.len, name, strlen(name));
	const uint8_t *end;

	if (!p)
		return tally_bytes(NULL, 0);
	p += strlen(name);
	end = memchr(p, '"', (size_t)(line.p + line.len - p));
	return tally_bytes(p, end ? (size_t)(end - p) : 0);
}

/* Verify one line against the chain. Returns NULL or the reason for failure.
 * The oldest line supplies the initial chain value. */
static const char *audit_verify_line(
    struct audit_verifier *r, struct tally_bytes text)
{
	struct audit_line line;
	struct tally_bytes before, when;
	uint8_t chain[AUDIT_HASH_LEN];

	if (!audit_parse(text, &line))
		return "malformed audit record";
	before = audit_member(line.body, ",\"event\":\"file\",\"before\":\"");
	if (!r->n &&
	    (before.len != AUDIT_HEX_LEN || !audit_unhex(before.p, r->chain)))
		return "file header is missing";
	if (r->n && line.n != r->n + 1)
		return "lines are missing before this one";
	audit_chain_hash(r->chain, line.body, chain);
	if (memcmp(chain, line.chain, sizeof(chain)) != 0)
		return "this line, or the one before it, was changed";
	memcpy(r->chain, chain, sizeof(chain));
	when = audit_member(line.body, ",\"time\":\"");
	if (!r->n) {
		r->report->first = line.n;
		(void)snprintf(r->report->since, sizeof(r->report->since),
		    "%.*s", (int)when.len, (const char *)when.p);
	}
	(void)snprintf(r->report->until, sizeof(r->report->until), "%.*s",
	    (int)when.len, (const char *)when.p);
	r->n = r->report->last = line.n;
	return NULL;
}

static int audit_read_file(
    struct audit_verifier *r, const char *path, struct tally_errmsg *msg)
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
		why = audit_verify_line(r, tally_bytes(text, (size_t)len - 1));
	}
	free(text);
	(void)fclose(f);
	return why ? tally_fail(msg, TALLY_ECORRUPT, "%s:%u: %s", path, at, why)
		   : 0;
}

int audit_verify(
    const char *dir, struct audit_report *out, struct tally_errmsg *msg)
{
	struct audit_verifier r = {.report = out};
	char path[AUDIT_PATH_MAX];
	uint64_t *files;
	size_t n;
	int err = audit_files(dir, &files, &n);

	if (err || !n) {
		free(files);
		return tally_fail(
		    msg, TALLY_ENOTFOUND, "no audit trail in %s", dir);
	}
	for (size_t i = 0; !err && i < n; i++) {
		audit_path(dir, files[i], path);
		err = audit_read_file(&r, path, msg);
	}
	free(files);
	(void)sodium_bin2hex(
	    out->chain, sizeof(out->chain), r.chain, sizeof(r.chain));
	return err;
}
