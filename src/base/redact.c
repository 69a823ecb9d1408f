// SPDX-License-Identifier: Apache-2.0
/* Recognizes secrets by their form. */
#include <config.h>

#include "base/redact.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>

#include "base/mem.h"

enum {
	/* A key has 43 characters after its prefix, but may be truncated. */
	KEY_CHARS_MIN = 32,
	PASSPHRASE_MIN = 8,
	STARS = 3,
};

/* A finder returns the length of the secret that begins at p, or 0. */
struct pattern {
	const char *prefix;
	size_t (*find)(const char *p, const char *end);
};

/* Capitals distinguish a key from the name of a metric. */
static size_t find_key(const char *p, const char *end)
{
	bool has_capital = false;
	const char *q = p;

	for (; q < end; q++) {
		if (*q >= 'A' && *q <= 'Z')
			has_capital = true;
		else if ((*q < 'a' || *q > 'z') && (*q < '0' || *q > '9') &&
			 *q != '-' && *q != '_')
			break;
	}
	return has_capital && q - p >= KEY_CHARS_MIN ? (size_t)(q - p) : 0;
}

/* Passwords are rarely percent-encoded, and those of S3 contain slashes. */
static size_t find_credentials(const char *p, const char *end)
{
	bool has_password = false, is_path = false;
	size_t len = 0;

	for (const char *q = p; q < end && (unsigned char)*q > ' ' && *q != '"';
	     q++) {
		if (*q == '@' && !is_path)
			len = (size_t)(q - p);
		has_password |= *q == ':';
		is_path |= *q == '/' && !has_password;
	}
	return len;
}

static const struct pattern patterns[] = {
    {"tally_", find_key}, {"://", find_credentials}};

enum { PATTERNS = sizeof(patterns) / sizeof(*patterns) };

static size_t redact(char *text, size_t len, const struct pattern *pattern)
{
	const size_t skip = strlen(pattern->prefix);
	char *p = text, *end = text + len;

	while ((p = memmem(p, (size_t)(end - p), pattern->prefix, skip))) {
		const size_t secret = pattern->find(p += skip, end);
		const size_t stars = MIN(secret, (size_t)STARS);

		if (!secret)
			continue;
		memset(p, '*', stars);
		memmove(p + stars, p + secret, (size_t)(end - p) - secret);
		end -= secret - stars;
	}
	return (size_t)(end - text);
}

size_t tally_redact(char *text, size_t len)
{
	for (size_t i = 0; len && i < PATTERNS; i++)
		len = redact(text, len, &patterns[i]);
	return len;
}

void tally_redact_string(char *text)
{
	text[tally_redact(text, strlen(text))] = '\0';
}

bool tally_has_secret(const char *text)
{
	const char *end = text + strlen(text);

	for (size_t i = 0; i < PATTERNS; i++)
		for (const char *p = text; (p = strstr(p, patterns[i].prefix));)
			if (patterns[i].find(
				p += strlen(patterns[i].prefix), end))
				return true;
	return false;
}

static bool has_file_suffix(const char *path)
{
	static const char *const suffixes[] = {".key", ".pem", ".txt"};
	const char *dot = strrchr(path, '.');

	for (size_t i = 0; dot && i < sizeof(suffixes) / sizeof(*suffixes); i++)
		if (strcmp(dot, suffixes[i]) == 0)
			return true;
	return false;
}

static bool is_file_name(const char *path)
{
	const size_t lead = strspn(path, "/");
	struct stat unused;
	bool exists;
	char *top;

	/* Base64 may begin with a slash, but it also has capitals. */
	if (strlen(path) < PASSPHRASE_MIN || has_file_suffix(path) ||
	    (lead && !strpbrk(path, "ABCDEFGHIJKLMNOPQRSTUVWXYZ")))
		return true;
	top = tally_memdup(path, lead + strcspn(path + lead, "/"));
	exists = lstat(top, &unused) == 0;
	free(top);
	return exists;
}

const char *tally_redact_file_name(const char *path)
{
	const int saved = errno;
	const bool is_name = is_file_name(path);

	errno = saved;
	return is_name ? path
		       : "(name withheld, as it may be the secret itself)";
}
