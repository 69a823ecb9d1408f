/* SPDX-License-Identifier: Apache-2.0
 *
 * Configuration internals: field metadata and the parsed YAML file.
 */
#ifndef TALLY_DAEMON_CONF_CONF_PRIV_H
#define TALLY_DAEMON_CONF_CONF_PRIV_H

#include "base/bytes.h"
#include "daemon/conf/conf.h"

enum { CONF_FILE_MAX = 65536 }; /* bytes of a configuration file */

enum conf_kind {
	CONF_KIND_U32,
	CONF_KIND_TIME, /* unsigned, seconds; s, m, h or d may follow */
	CONF_KIND_U64,
	CONF_KIND_SIZE, /* uint64_t, with K, M, G, T */
	CONF_KIND_STR,
	CONF_KIND_SECRET,  /* char *, masked in output */
	CONF_KIND_ADDR,    /* char *, HOST:PORT or empty */
	CONF_KIND_ADDRS,   /* char *, comma-separated; a list in YAML */
	CONF_KIND_LEVEL,   /* char *, log levels */
	CONF_KIND_OUTPUT,  /* char *, a standard stream or an absolute path */
	CONF_KIND_URL,     /* char *, http or https, or empty */
	CONF_KIND_NAMES,   /* char *, identifiers; a list in YAML */
	CONF_KIND_ORIGINS, /* char *, web origins; a list in YAML */
	CONF_KIND_NETS,    /* char *, CIDR ranges; a list in YAML */
	CONF_KIND_MODE,
	CONF_KIND_ROLE,
	CONF_KIND_BOOL, /* no or yes */
	CONF_KIND_FORMAT,
	CONF_KIND_RATE, /* LIMIT or LIMIT/BURST; {limit, burst} in the file */
};

struct conf_field {
	const char *name;
	const char *env;
	enum conf_kind kind;
	size_t offset; /* in struct conf */
	const char *def;
	uint64_t min;
	uint64_t max;
};

extern const struct conf_field conf_fields[CONF_FIELDS];

/* Return true if fields of this kind are owned strings. */
static inline bool conf_is_text(enum conf_kind kind)
{
	return kind >= CONF_KIND_STR && kind <= CONF_KIND_NETS;
}

static inline bool conf_is_list(enum conf_kind kind)
{
	return kind == CONF_KIND_ADDRS || kind == CONF_KIND_NAMES ||
	       kind == CONF_KIND_ORIGINS || kind == CONF_KIND_NETS;
}

/* Parse text into a field. On TALLY_EINVAL, msg describes the valid values. */
int conf_set(struct conf *c, enum conf_id id, const char *text,
    enum conf_source source, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* The values in a configuration file. */
struct conf_file {
	/* With ${NAME} expanded and lists joined by commas; NULL if unset. */
	char *value[CONF_FIELDS];
	unsigned line[CONF_FIELDS]; /* 1-based; 0 if absent */
};

/* Parse YAML text; name is used in messages. Call conf_file_fini() even after a
 * failure. */
int conf_file_parse(struct tally_bytes text, const char *name,
    struct conf_file *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int conf_file_read(const char *path, struct conf_file *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void conf_file_fini(struct conf_file *f);

#endif
