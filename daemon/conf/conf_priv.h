/* SPDX-License-Identifier: Apache-2.0
 *
 * Between the files of the configuration: conf.c puts the sources together,
 * file.c reads YAML, value.c knows the fields and their kinds.
 */
#ifndef TALLY_DAEMON_CONF_CONF_PRIV_H
#define TALLY_DAEMON_CONF_CONF_PRIV_H

#include <stdbool.h>

#include "base/bytes.h"
#include "daemon/conf/conf.h"

enum { CONF_FILE_MAX = 65536 }; /* bytes of a configuration file */

enum conf_kind {
	CONF_KIND_U32,
	CONF_KIND_TIME, /* unsigned, seconds; s, m, h or d may follow */
	CONF_KIND_U64,
	CONF_KIND_SIZE, /* uint64_t, with K, M, G, T */
	CONF_KIND_STR,
	CONF_KIND_SECRET, /* char *, shown as stars */
	CONF_KIND_ADDR,   /* char *, HOST:PORT or empty */
	CONF_KIND_ADDRS,  /* char *, several with commas; a list in the file */
	CONF_KIND_NETS,   /* char *, ranges of addresses; a list in the file */
	CONF_KIND_MODE,
	CONF_KIND_ROLE,
	CONF_KIND_BOOL, /* no or yes */
	CONF_KIND_LEVEL,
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

/* Is the member a char * of its own? */
static inline bool conf_is_text(enum conf_kind kind)
{
	return kind >= CONF_KIND_STR && kind <= CONF_KIND_NETS;
}

static inline bool conf_is_list(enum conf_kind kind)
{
	return kind == CONF_KIND_ADDRS || kind == CONF_KIND_NETS;
}

/* Parse text into the field; msg says what it must be. */
int conf_set(struct conf *c, enum conf_id id, const char *text,
    enum conf_source source, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Append the value as one would write it, without quotes; of a secret stars. */
void conf_text(const struct conf *c, enum conf_id id, struct tally_buf *out);

/* What a file says. */
struct conf_file {
	/* ${NAME} replaced, elements of a list with commas; NULL = not there */
	char *value[CONF_FIELDS];
	unsigned line[CONF_FIELDS]; /* from 1; 0 = not there */
};

/* name is for messages. conf_file_fini is due in any case. */
int conf_file_parse(struct tally_bytes text, const char *name,
    struct conf_file *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int conf_file_read(const char *path, struct conf_file *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void conf_file_fini(struct conf_file *f);

#endif
