// SPDX-License-Identifier: Apache-2.0
/* Parses and formats configuration values. */
#include <config.h>

#include "daemon/conf/conf.h"
#include "base/redact.h"
#include "daemon/conf/conf_priv.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/duration.h"
#include "base/json_writer.h"
#include "base/mem.h"
#include "base/text.h"
#include "daemon/util/net.h"
#include "wire/api/units.h"

enum {
	CONF_SHOWN = 64, /* bytes of an invalid value to quote */
	CONF_ADDRESS_MAX = 255,
};

const struct conf_field conf_fields[CONF_FIELDS] = {
#define X(id, name, member, kind, def, min, max)                               \
	{name, "TALLY_" #id, CONF_KIND_##kind, offsetof(struct conf, member),  \
	    def, min, max},
#include "base/conf_table.h"
#undef X
};

static const char *const conf_roles[] = {
    "none", "readonly", "readwrite", "admin"};
static const char *const conf_bools[] = {"no", "yes"};
static const char *const conf_formats[] = {"text", "json"};
static const char *const conf_sources[] = {
    "default", "file", "env", "flag", "request"};

struct conf_words {
	const char *const *word;
	size_t n;
};

const char *conf_role_name(enum conf_role role)
{
	return conf_roles[role];
}

/* Return the keywords of an enumerated kind, or an empty list. */
static struct conf_words conf_kind_words(enum conf_kind kind)
{
	if (kind == CONF_KIND_ROLE)
		return (struct conf_words){conf_roles, 4};
	if (kind == CONF_KIND_BOOL)
		return (struct conf_words){conf_bools, 2};
	if (kind == CONF_KIND_FORMAT)
		return (struct conf_words){conf_formats, 2};
	return (struct conf_words){NULL, 0};
}

static void *conf_at(struct conf *c, enum conf_id id)
{
	return (char *)c + conf_fields[id].offset;
}

static const void *conf_at_const(const struct conf *c, enum conf_id id)
{
	return (const char *)c + conf_fields[id].offset;
}

/* Parse a size, a duration or an unsigned number (octal for modes). */
static bool conf_parse_number(
    const struct conf_field *f, const char *text, uint64_t *out_v)
{
	bool is_valid;
	char *end;

	if (f->kind == CONF_KIND_SIZE) {
		is_valid = units_parse_bytes(text, out_v);
	} else if (f->kind == CONF_KIND_TIME) {
		is_valid = tally_duration_parse(
		    tally_bytes_str(text), TALLY_DURATION_S, out_v);
	} else {
		errno = 0;
		*out_v =
		    strtoull(text, &end, f->kind == CONF_KIND_MODE ? 8 : 10);
		is_valid = *text >= '0' && *text <= '9' && !errno && !*end;
	}
	return is_valid && *out_v >= f->min && *out_v <= f->max;
}

static int conf_refuse_number(
    const struct conf_field *f, const char *text, struct tally_errmsg *msg)
{
	const char *what = "number", *units = "";

	if (f->kind == CONF_KIND_MODE)
		return tally_fail(msg, TALLY_EINVAL,
		    "must be an octal mode from %04" PRIo64 " to %04" PRIo64
		    ", not '%.*s'",
		    f->min, f->max, CONF_SHOWN, text);
	if (f->kind == CONF_KIND_SIZE) {
		what = "size";
		units = " (K, M, G, T may follow)";
	} else if (f->kind == CONF_KIND_TIME) {
		what = "duration";
		units = " seconds (s, m, h, d may follow)";
	}
	return tally_fail(msg, TALLY_EINVAL,
	    "must be a %s from %" PRIu64 " to %" PRIu64 "%s, not '%.*s'", what,
	    f->min, f->max, units, CONF_SHOWN, text);
}

static int conf_set_number(
    struct conf *c, enum conf_id id, const char *text, struct tally_errmsg *msg)
{
	const struct conf_field *f = &conf_fields[id];
	void *at = conf_at(c, id);
	uint64_t v;

	if (!conf_parse_number(f, text, &v))
		return conf_refuse_number(f, text, msg);
	if (f->kind == CONF_KIND_U32 || f->kind == CONF_KIND_TIME)
		*(unsigned *)at = (unsigned)v;
	else if (f->kind == CONF_KIND_MODE)
		*(mode_t *)at = (mode_t)v;
	else
		*(uint64_t *)at = v;
	return 0;
}

/* Parse "LIMIT[/BURST]". */
static int conf_set_rate(
    struct conf *c, enum conf_id id, const char *text, struct tally_errmsg *msg)
{
	const struct conf_field *f = &conf_fields[id];
	size_t len = strcspn(text, "/");
	char *limit = tally_memdup(text, len);
	uint64_t v = 0, burst = 0;
	bool is_valid =
	    conf_parse_number(f, limit, &v) &&
	    (!text[len] || conf_parse_number(f, text + len + 1, &burst));

	free(limit);
	if (!is_valid)
		return tally_fail(msg, TALLY_EINVAL,
		    "must be {limit: N, burst: N}, or N/N, with numbers from %" PRIu64
		    " to %" PRIu64 ", not '%.*s'",
		    f->min, f->max, CONF_SHOWN, text);
	*(struct rate_limit *)conf_at(c, id) =
	    (struct rate_limit){(unsigned)v, (unsigned)burst};
	return 0;
}

static int conf_set_word(
    struct conf *c, enum conf_id id, const char *text, struct tally_errmsg *msg)
{
	enum conf_kind kind = conf_fields[id].kind;
	struct conf_words w = conf_kind_words(kind);
	void *at = conf_at(c, id);
	char list[64] = "";

	/* YAML's own spelling. */
	if (kind == CONF_KIND_BOOL && strcmp(text, "true") == 0)
		text = "yes";
	if (kind == CONF_KIND_BOOL && strcmp(text, "false") == 0)
		text = "no";
	for (size_t i = 0; i < w.n; i++) {
		if (strcmp(text, w.word[i]) == 0) {
			if (kind == CONF_KIND_ROLE)
				*(enum conf_role *)at = (enum conf_role)i;
			else if (kind == CONF_KIND_BOOL)
				*(bool *)at = i;
			else
				*(enum tally_log_format *)at =
				    (enum tally_log_format)i;
			return 0;
		}
		(void)strcat(list, i ? ", " : "");
		(void)strcat(list, w.word[i]);
	}
	return tally_fail(msg, TALLY_EINVAL, "must be one of %s, not '%.*s'",
	    list, CONF_SHOWN, text);
}

/* Credentials are refused, because the configuration is not secret. */
static bool conf_is_url(const char *text)
{
	size_t scheme = 0;

	if (strncmp(text, "http://", 7) == 0)
		scheme = 7;
	else if (strncmp(text, "https://", 8) == 0)
		scheme = 8;
	return scheme && strcspn(text + scheme, "/:") && !strpbrk(text, "@? ");
}

static bool conf_is_names(const char *text)
{
	size_t len;

	while ((len = strspn(text, "abcdefghijklmnopqrstuvwxyz_")) &&
	       text[len] == ',')
		text += len + 1;
	return len && !text[len];
}

/* Check the kinds of strings that have a syntax. */
static int conf_check_syntax(
    enum conf_kind kind, const char *text, struct tally_errmsg *msg)
{
	if (kind == CONF_KIND_LEVEL)
		return tally_log_check_levels(text, msg);
	if (kind == CONF_KIND_OUTPUT && *text != '/' &&
	    strcmp(text, "stderr") != 0 && strcmp(text, "stdout") != 0)
		return tally_fail(msg, TALLY_EINVAL,
		    "must be stderr, stdout or an absolute path, not '%.*s'",
		    CONF_SHOWN, text);
	if (kind == CONF_KIND_URL && *text && !conf_is_url(text))
		return tally_fail(msg, TALLY_EINVAL,
		    "must be http[s]://HOST[:PORT][/PATH], without credentials or a query");
	if (kind == CONF_KIND_NAMES && *text && !conf_is_names(text))
		return tally_fail(msg, TALLY_EINVAL,
		    "must be a comma-separated list of lower-case names, not '%.*s'",
		    CONF_SHOWN, text);
	return 0;
}

static int conf_set_str(
    struct conf *c, enum conf_id id, const char *text, struct tally_errmsg *msg)
{
	const struct conf_field *f = &conf_fields[id];
	char **at = conf_at(c, id);
	size_t len = strlen(text);

	if (len < f->min)
		return tally_fail(msg, TALLY_EINVAL, "must not be empty");
	if (len > f->max && f->kind == CONF_KIND_SECRET)
		return tally_fail(msg, TALLY_EINVAL,
		    "must have at most %" PRIu64 " bytes", f->max);
	if (len > f->max)
		return tally_fail(msg, TALLY_EINVAL,
		    "must have at most %" PRIu64 " bytes, not %zu: '%.*s...'",
		    f->max, len, CONF_SHOWN, text);
	/* Credentials are recognized only after a scheme. */
	if (id == CONF_S3_ENDPOINT && strchr(text, '@') && !strstr(text, "://"))
		return tally_fail(
		    msg, TALLY_EINVAL, "must start with https:// or http://");
	if (conf_check_syntax(f->kind, text, msg))
		return TALLY_EINVAL;
	free(*at);
	*at = tally_strdup(text);
	/* Requests are signed with the AWS keys, and never use these. */
	if (id == CONF_S3_ENDPOINT)
		tally_redact_string(*at);
	return 0;
}

/* Validate HOST:PORT or [IPV6]:PORT. */
static bool conf_is_address(
    const struct conf_field *f, const char *text, size_t len)
{
	const char *colon = memrchr(text, ':', len);
	size_t host = colon ? (size_t)(colon - text) : 0;
	uint64_t port = 0;

	if (host == 0 || len > CONF_ADDRESS_MAX || len - host < 2 ||
	    len - host > 6)
		return false;
	for (size_t i = host + 1; i < len; i++) {
		if (text[i] < '0' || text[i] > '9')
			return false;
		port = port * 10 + (uint64_t)(text[i] - '0');
	}
	if (text[0] == '[')
		return host > 2 && text[host - 1] == ']' && port >= f->min &&
		       port <= f->max;
	return !memchr(text, ':', host) && !memchr(text, ' ', host) &&
	       port >= f->min && port <= f->max;
}

/* Set an address or a comma-separated list of them; either may be empty. */
static int conf_set_address(
    struct conf *c, enum conf_id id, const char *text, struct tally_errmsg *msg)
{
	const struct conf_field *f = &conf_fields[id];
	char **at = conf_at(c, id);

	if (strchr(text, '@'))
		return tally_fail(msg, TALLY_EINVAL,
		    "must be HOST:PORT, without a user name or a password");
	for (const char *p = text; *p;) {
		size_t len =
		    f->kind == CONF_KIND_ADDRS ? strcspn(p, ",") : strlen(p);

		if (!conf_is_address(f, p, len))
			return tally_fail(msg, TALLY_EINVAL,
			    "must be %s, with a port from %" PRIu64
			    " to %" PRIu64 ", not '%.*s'",
			    f->kind == CONF_KIND_ADDRS
				? "a comma-separated list of HOST:PORT"
				: "an address HOST:PORT",
			    f->min, f->max, CONF_SHOWN, text);
		p += len;
		p += *p == ',';
	}
	free(*at);
	*at = tally_strdup(text);
	return 0;
}

static int conf_set_nets(
    struct conf *c, enum conf_id id, const char *text, struct tally_errmsg *msg)
{
	char **at = conf_at(c, id);

	if (!net_list_ok(text))
		return tally_fail(msg, TALLY_EINVAL,
		    "must be a comma-separated list of addresses or CIDR ranges (10.0.0.0/8, fd00::/8), not '%.*s'",
		    CONF_SHOWN, text);
	free(*at);
	*at = tally_strdup(text);
	return 0;
}

/* Validate "*" or SCHEME://HOST[:PORT] (RFC 6454, section 6.2). */
static bool conf_is_origin(const char *text, size_t len)
{
	const char *host = memmem(text, len, "://", 3);

	if (len == 1 && *text == '*')
		return true;
	if (!host || host == text)
		return false;
	host += 3;
	return host < text + len &&
	       host + strcspn(host, "/?#@* ,") == text + len;
}

static int conf_set_origins(
    struct conf *c, enum conf_id id, const char *text, struct tally_errmsg *msg)
{
	char **at = conf_at(c, id);

	for (const char *p = text; *p; p += *p == ',') {
		size_t len = strcspn(p, ",");

		if (len > conf_fields[id].max || !conf_is_origin(p, len))
			return tally_fail(msg, TALLY_EINVAL,
			    "must be a comma-separated list of origins without a path (https://app.example.org:8443), or *, not '%.*s'",
			    CONF_SHOWN, text);
		p += len;
	}
	free(*at);
	*at = tally_strdup(text);
	return 0;
}

/* Check that text can be echoed verbatim in messages and YAML: valid UTF-8
 * without anything that YAML 1.1 treats as unprintable or as a line break,
 * including C1 controls (C2 80 to C2 9F). */
static bool conf_is_plain(const char *text)
{
	static const char *const odd[] = {
	    "\xe2\x80\xa8", /* line separator */
	    "\xe2\x80\xa9", /* paragraph separator */
	    "\xef\xbb\xbf", /* byte order mark */
	    "\xef\xbf\xbe", /* noncharacters U+FFFE and U+FFFF */
	    "\xef\xbf\xbf",
	};

	if (!tally_utf8_valid(tally_bytes_str(text)))
		return false;
	for (size_t i = 0; i < sizeof(odd) / sizeof(odd[0]); i++)
		if (strstr(text, odd[i]))
			return false;
	for (const uint8_t *p = (const uint8_t *)text; *p; p++)
		if (*p < 0x20 || *p == 0x7f || (*p == 0xc2 && p[1] < 0xa0))
			return false;
	return true;
}

int conf_set(struct conf *c, enum conf_id id, const char *text,
    enum conf_source source, struct tally_errmsg *msg)
{
	enum conf_kind kind = conf_fields[id].kind;
	int err;

	/* Secrets are never echoed, and may span several lines. */
	if (kind != CONF_KIND_SECRET && !conf_is_plain(text))
		return tally_fail(msg, TALLY_EINVAL,
		    "must be UTF-8 without control characters");
	/* In a file, [] is the default that --check-config prints. Elsewhere,
	 * it is an unset variable. */
	if (id == CONF_LISTEN_ALLOW && !*text && source > CONF_FROM_FILE)
		return tally_fail(msg, TALLY_EINVAL,
		    "is empty; list the clients, or write 0.0.0.0/0,::/0 to admit all");
	if (kind == CONF_KIND_ADDR || kind == CONF_KIND_ADDRS)
		err = conf_set_address(c, id, text, msg);
	else if (kind == CONF_KIND_ORIGINS)
		err = conf_set_origins(c, id, text, msg);
	else if (kind == CONF_KIND_NETS)
		err = conf_set_nets(c, id, text, msg);
	else if (conf_is_text(kind))
		err = conf_set_str(c, id, text, msg);
	else if (kind == CONF_KIND_RATE)
		err = conf_set_rate(c, id, text, msg);
	else if (conf_kind_words(kind).n)
		err = conf_set_word(c, id, text, msg);
	else
		err = conf_set_number(c, id, text, msg);
	if (!err)
		c->source[id] = source;
	/* A secret that was quoted in part cannot be recognized. */
	if (err && kind != CONF_KIND_URL && tally_has_secret(text))
		return tally_fail(msg, err,
		    "is invalid, and contains an API key or a password");
	return err;
}

static bool conf_is_number(enum conf_id id)
{
	enum conf_kind kind = conf_fields[id].kind;

	return kind == CONF_KIND_U32 || kind == CONF_KIND_TIME ||
	       kind == CONF_KIND_U64 || kind == CONF_KIND_SIZE;
}

const char *conf_name(enum conf_id id)
{
	return conf_fields[id].name;
}

/* Without peers, nothing checks that instance_secret_file is a file. */
static void conf_put_string(
    enum conf_id id, const char *text, struct tally_buf *out)
{
	char *shown = tally_strdup(id == CONF_INSTANCE_SECRET_FILE
				       ? tally_redact_file_name(text)
				       : text);

	tally_redact_string(shown);
	tally_buf_str(out, shown);
	free(shown);
}

void conf_text(const struct conf *c, enum conf_id id, struct tally_buf *out)
{
	const void *at = conf_at_const(c, id);
	const struct rate_limit *rate = at;

	switch (conf_fields[id].kind) {
	case CONF_KIND_RATE:
		tally_buf_printf(out, "%u/%u", rate->limit, rate->burst);
		return;
	case CONF_KIND_U32:
	case CONF_KIND_TIME:
		tally_buf_printf(out, "%u", *(const unsigned *)at);
		return;
	case CONF_KIND_U64:
	case CONF_KIND_SIZE:
		tally_buf_printf(out, "%" PRIu64, *(const uint64_t *)at);
		return;
	case CONF_KIND_STR:
	case CONF_KIND_ADDR:
	case CONF_KIND_ADDRS:
	case CONF_KIND_LEVEL:
	case CONF_KIND_OUTPUT:
	case CONF_KIND_URL:
	case CONF_KIND_NAMES:
	case CONF_KIND_ORIGINS:
	case CONF_KIND_NETS:
		conf_put_string(id, *(char *const *)at, out);
		return;
	case CONF_KIND_SECRET:
		tally_buf_str(out, **(char *const *)at ? "********" : "");
		return;
	case CONF_KIND_MODE:
		tally_buf_printf(out, "%04o", *(const mode_t *)at);
		return;
	case CONF_KIND_ROLE:
		tally_buf_str(out, conf_roles[*(const enum conf_role *)at]);
		return;
	case CONF_KIND_BOOL:
		tally_buf_str(out, conf_bools[*(const bool *)at]);
		return;
	case CONF_KIND_FORMAT:
		tally_buf_str(
		    out, conf_formats[*(const enum tally_log_format *)at]);
		return;
	}
}

/* Write a field's value as JSON, which is also valid YAML. */
static void conf_put_value(const struct conf *c, enum conf_id id,
    struct json_writer *w, const char *key)
{
	const struct rate_limit *rate = conf_at_const(c, id);
	const bool is_rate = conf_fields[id].kind == CONF_KIND_RATE;
	struct tally_buf text = tally_buf(CONF_FILE_MAX);

	if (is_rate) /* not every YAML parser accepts it without the spaces */
		tally_buf_printf(&text, "{\"limit\": %u, \"burst\": %u}",
		    rate->limit, rate->burst);
	else
		conf_text(c, id, &text);
	if (is_rate || conf_is_number(id)) {
		json_raw(w, key, tally_buf_bytes(&text));
	} else if (conf_is_list(conf_fields[id].kind)) {
		json_array(w, key);
		for (struct tally_bytes rest = tally_buf_bytes(&text);
		     rest.len;)
			json_text(w, NULL, tally_bytes_cut(&rest, ','));
		json_end(w);
	} else {
		json_text(w, key, tally_buf_bytes(&text));
	}
	if (text.err && !w->buf->err)
		w->buf->err = text.err;
	tally_buf_fini(&text);
}

void conf_render_json(const struct conf *c, struct tally_buf *out)
{
	struct json_writer w;

	json_begin(&w, out);
	for (enum conf_id id = 0; id < CONF_FIELDS; id++) {
		if (id)
			json_newline(&w);
		json_object(&w, conf_fields[id].name);
		conf_put_value(c, id, &w, "value");
		json_str(&w, "source", conf_sources[c->source[id]]);
		json_end(&w);
	}
	(void)json_finish_line(&w);
}

void conf_render_yaml(const struct conf *c, struct tally_buf *out)
{
	const char *section = "";
	size_t section_len = 0;
	struct json_writer w;

	json_init(&w, out);
	for (int i = 0; i < CONF_FIELDS; i++) {
		const char *name = conf_fields[i].name;
		const char *dot = strchr(name, '.');

		if (dot && ((size_t)(dot - name) != section_len ||
			       strncmp(name, section, section_len) != 0)) {
			section = name;
			section_len = (size_t)(dot - name);
			tally_buf_printf(
			    out, "%.*s:\n", (int)section_len, section);
		}
		tally_buf_printf(
		    out, "%s%s: ", dot ? "  " : "", dot ? dot + 1 : name);
		conf_put_value(c, (enum conf_id)i, &w, NULL);
		tally_buf_printf(out, " # %s\n", conf_sources[c->source[i]]);
	}
}
