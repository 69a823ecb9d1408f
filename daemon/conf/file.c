// SPDX-License-Identifier: Apache-2.0
/*
 * A configuration file in two passes. First the events of libyaml are walked:
 * syntax, names and shape, and the line of every field. libcyaml, which loads
 * the values by its schema after that, cannot tell lines: of an unknown name
 * it gives the line of the value before, of bad syntax none.
 */
#include <config.h>

#include "daemon/conf/conf.h"
#include "daemon/conf/conf_priv.h"

#include <cyaml/cyaml.h>
#include <yaml.h>

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"

enum {
	CONF_SECTIONS = 11,
	CONF_NAME_MAX = 64,
	CONF_VALUE_MAX = 4096,
};

static const char *const conf_sections[CONF_SECTIONS] = {"listen", "tls",
    "raft", "log", "backup", "blobs", "cache", "events", "rate_limiters",
    "audit", "sessions"};

struct conf_walk {
	yaml_parser_t parser;
	yaml_event_t event; /* the current one */
	const char *name;
	struct conf_file *out;
	unsigned section_line[CONF_SECTIONS];
	struct tally_errmsg *msg;
};

static unsigned conf_walk_line(const struct conf_walk *w)
{
	return (unsigned)w->event.start_mark.line + 1;
}

/* Go on to the next event. */
static int conf_walk_next(struct conf_walk *w)
{
	const yaml_parser_t *p = &w->parser;

	yaml_event_delete(&w->event);
	if (yaml_parser_parse(&w->parser, &w->event))
		return 0;
	w->event.type = YAML_NO_EVENT;
	if (p->error == YAML_MEMORY_ERROR)
		return TALLY_ENOMEM;
	return tally_fail(w->msg, TALLY_EINVAL, "%s:%zu: %s", w->name,
	    (p->problem_mark.line ? p->problem_mark.line
				  : p->context_mark.line) +
		1,
	    p->problem ? p->problem : "not YAML");
}

static const char *conf_walk_scalar(const struct conf_walk *w)
{
	return w->event.type == YAML_SCALAR_EVENT
		   ? (const char *)w->event.data.scalar.value
		   : NULL;
}

/* Note that a name was seen at this line; an error if it was before. */
static int conf_walk_once(
    struct conf_walk *w, const char *name, unsigned *line_out)
{
	if (*line_out)
		return tally_fail(w->msg, TALLY_EINVAL,
		    "%s:%u: '%s' is here again, it was on line %u", w->name,
		    conf_walk_line(w), name, *line_out);
	*line_out = conf_walk_line(w);
	return 0;
}

static int conf_find_field(const char *name)
{
	for (int i = 0; i < CONF_FIELDS; i++)
		if (strcmp(conf_fields[i].name, name) == 0)
			return i;
	return -1;
}

static int conf_find_section(const char *name)
{
	for (int i = 0; i < CONF_SECTIONS; i++)
		if (strcmp(conf_sections[i], name) == 0)
			return i;
	return -1;
}

/* A scalar that the rest of the program can take: no NUL, not too long. */
static bool conf_walk_is_value(const struct conf_walk *w)
{
	const char *text = conf_walk_scalar(w);

	return text && w->event.data.scalar.length <= CONF_VALUE_MAX &&
	       strlen(text) == w->event.data.scalar.length;
}

/* The elements of a list; the current event is its name. */
static int conf_walk_list(struct conf_walk *w, const char *name)
{
	int err = conf_walk_next(w);

	if (!err && w->event.type == YAML_SCALAR_EVENT &&
	    w->event.data.scalar.length == 0)
		return 0;
	if (!err && w->event.type != YAML_SEQUENCE_START_EVENT)
		err = tally_fail(w->msg, TALLY_EINVAL,
		    "%s:%u: '%s' must be a list: [a, b]", w->name,
		    conf_walk_line(w), name);
	while (!err) {
		err = conf_walk_next(w);
		if (!err && w->event.type == YAML_SEQUENCE_END_EVENT)
			return 0;
		if (!err && !conf_walk_is_value(w))
			err = tally_fail(w->msg, TALLY_EINVAL,
			    "%s:%u: each element of '%s' must be one plain "
			    "value of at most %d bytes",
			    w->name, conf_walk_line(w), name, CONF_VALUE_MAX);
	}
	return err;
}

/* {limit: N, burst: N}; the current event is the name of the whole. */
static int conf_walk_rate(struct conf_walk *w, const char *name)
{
	unsigned limit = 0, burst = 0;
	int err = conf_walk_next(w);

	if (!err && w->event.type == YAML_SCALAR_EVENT &&
	    w->event.data.scalar.length == 0)
		return 0;
	if (!err && w->event.type != YAML_MAPPING_START_EVENT)
		err = tally_fail(w->msg, TALLY_EINVAL,
		    "%s:%u: '%s' must be {limit: N, burst: N}", w->name,
		    conf_walk_line(w), name);
	while (!err) {
		const char *key;

		err = conf_walk_next(w);
		if (err || w->event.type == YAML_MAPPING_END_EVENT)
			return err;
		key = conf_walk_scalar(w);
		if (key && strcmp(key, "limit") == 0)
			err = conf_walk_once(w, key, &limit);
		else if (key && strcmp(key, "burst") == 0)
			err = conf_walk_once(w, key, &burst);
		else
			err = tally_fail(w->msg, TALLY_EINVAL,
			    "%s:%u: unknown field '%s.%.*s'", w->name,
			    conf_walk_line(w), name, CONF_NAME_MAX,
			    key ? key : "?");
		if (!err)
			err = conf_walk_next(w);
		if (!err && !conf_walk_is_value(w))
			err = tally_fail(w->msg, TALLY_EINVAL,
			    "%s:%u: '%s' must be {limit: N, burst: N}", w->name,
			    conf_walk_line(w), name);
	}
	return err;
}

static int conf_walk_value(struct conf_walk *w, int field)
{
	const char *name = conf_fields[field].name;
	int err = conf_walk_once(w, name, &w->out->line[field]);

	if (!err && conf_is_list(conf_fields[field].kind))
		return conf_walk_list(w, name);
	if (!err && conf_fields[field].kind == CONF_KIND_RATE)
		return conf_walk_rate(w, name);
	if (!err)
		err = conf_walk_next(w);
	if (!err && !conf_walk_is_value(w))
		err = tally_fail(w->msg, TALLY_EINVAL,
		    "%s:%u: '%s' must be one plain value of at most %d bytes",
		    w->name, conf_walk_line(w), name, CONF_VALUE_MAX);
	return err;
}

/* The current event is the name of a field: take it and its value. */
static int conf_walk_section_field(struct conf_walk *w, const char *section)
{
	const char *key = conf_walk_scalar(w);
	char name[CONF_NAME_MAX];
	int field;

	(void)snprintf(name, sizeof(name), "%s.%s", section, key ? key : "?");
	field = conf_find_field(name);
	if (field < 0)
		return tally_fail(w->msg, TALLY_EINVAL,
		    "%s:%u: unknown field '%s'", w->name, conf_walk_line(w),
		    name);
	return conf_walk_value(w, field);
}

/* The current event is the name of a section. */
static int conf_walk_section(struct conf_walk *w, int section)
{
	const char *name = conf_sections[section];
	int err = conf_walk_once(w, name, &w->section_line[section]);

	if (!err)
		err = conf_walk_next(w);
	if (err)
		return err;
	if (w->event.type == YAML_SCALAR_EVENT &&
	    w->event.data.scalar.length == 0)
		return 0; /* everything in it is commented out */
	if (w->event.type != YAML_MAPPING_START_EVENT)
		return tally_fail(w->msg, TALLY_EINVAL,
		    "%s:%u: '%s' is a section: its fields go below it, "
		    "indented",
		    w->name, conf_walk_line(w), name);
	for (;;) {
		err = conf_walk_next(w);
		if (err || w->event.type == YAML_MAPPING_END_EVENT)
			return err;
		err = conf_walk_section_field(w, name);
		if (err)
			return err;
	}
}

static int conf_walk_top_field(struct conf_walk *w)
{
	const char *key = conf_walk_scalar(w);
	int section = key ? conf_find_section(key) : -1;
	/* A name with a dot is one for messages, not one for files. */
	int field = key && !strchr(key, '.') ? conf_find_field(key) : -1;

	if (section >= 0)
		return conf_walk_section(w, section);
	if (field >= 0)
		return conf_walk_value(w, field);
	return tally_fail(w->msg, TALLY_EINVAL, "%s:%u: unknown field '%.*s'",
	    w->name, conf_walk_line(w), CONF_NAME_MAX, key ? key : "?");
}

static int conf_walk_root(struct conf_walk *w)
{
	int err = conf_walk_next(w);

	if (err)
		return err;
	if (w->event.type == YAML_SCALAR_EVENT &&
	    w->event.data.scalar.length == 0)
		return 0;
	if (w->event.type != YAML_MAPPING_START_EVENT)
		return tally_fail(w->msg, TALLY_EINVAL,
		    "%s:%u: must be lines of 'field: value'", w->name,
		    conf_walk_line(w));
	for (;;) {
		err = conf_walk_next(w);
		if (err || w->event.type == YAML_MAPPING_END_EVENT)
			return err;
		err = conf_walk_top_field(w);
		if (err)
			return err;
	}
}

/* At most one document. *out_any: is there one at all? */
static int conf_walk_stream(struct conf_walk *w, bool *out_any)
{
	int err = conf_walk_next(w); /* the start of the stream */

	if (!err)
		err = conf_walk_next(w);
	*out_any = !err && w->event.type == YAML_DOCUMENT_START_EVENT;
	if (!*out_any)
		return err;
	err = conf_walk_root(w);
	if (!err)
		err = conf_walk_next(w); /* the end of the document */
	if (!err)
		err = conf_walk_next(w);
	if (!err && w->event.type != YAML_STREAM_END_EVENT)
		err = tally_fail(w->msg, TALLY_EINVAL,
		    "%s:%u: there must be one document", w->name,
		    conf_walk_line(w));
	return err;
}

static int conf_file_walk(struct tally_bytes text, const char *name,
    struct conf_file *out, bool *out_any, struct tally_errmsg *msg)
{
	struct conf_walk w = {.name = name, .out = out, .msg = msg};
	int err;

	if (!yaml_parser_initialize(&w.parser))
		return TALLY_ENOMEM;
	yaml_parser_set_input_string(&w.parser, text.p, text.len);
	err = conf_walk_stream(&w, out_any);
	yaml_event_delete(&w.event);
	yaml_parser_delete(&w.parser);
	return err;
}

struct conf_raw_rate {
	char *limit;
	char *burst;
};

/* What libcyaml fills: of a section only its own fields are used, and of a
 * field the value, the rate or the list. */
struct conf_raw {
	char *value[CONF_FIELDS];
	struct conf_raw_rate *rate[CONF_FIELDS];
	char **list[CONF_FIELDS];
	unsigned n[CONF_FIELDS];
	struct conf_raw *section[CONF_SECTIONS];
};

struct conf_schema {
	cyaml_schema_field_t top[CONF_FIELDS + CONF_SECTIONS + 1];
	cyaml_schema_field_t section[CONF_SECTIONS][CONF_FIELDS + 1];
	cyaml_schema_value_t root;
};

static const cyaml_schema_value_t conf_schema_element = {
    CYAML_VALUE_STRING(CYAML_FLAG_POINTER_NULL_STR, char, 0, CYAML_UNLIMITED)};

static cyaml_schema_field_t conf_schema_list(const char *key, int field)
{
	return (cyaml_schema_field_t){
	    .key = key,
	    .data_offset = (uint32_t)(offsetof(struct conf_raw, list) +
				      (size_t)field * sizeof(char **)),
	    .count_offset = (uint32_t)(offsetof(struct conf_raw, n) +
				       (size_t)field * sizeof(unsigned)),
	    .count_size = sizeof(unsigned),
	    .value = {CYAML_VALUE_SEQUENCE(
		CYAML_FLAG_POINTER_NULL | CYAML_FLAG_OPTIONAL, char *,
		&conf_schema_element, 0, CYAML_UNLIMITED)},
	};
}

static const cyaml_schema_field_t conf_schema_rates[] = {
    CYAML_FIELD_STRING_PTR("limit", CYAML_FLAG_POINTER | CYAML_FLAG_OPTIONAL,
	struct conf_raw_rate, limit, 0, CYAML_UNLIMITED),
    CYAML_FIELD_STRING_PTR("burst", CYAML_FLAG_POINTER | CYAML_FLAG_OPTIONAL,
	struct conf_raw_rate, burst, 0, CYAML_UNLIMITED),
    CYAML_FIELD_END};

static cyaml_schema_field_t conf_schema_rate(const char *key, int field)
{
	return (cyaml_schema_field_t){
	    .key = key,
	    .data_offset =
		(uint32_t)(offsetof(struct conf_raw, rate) +
			   (size_t)field * sizeof(struct conf_raw_rate *)),
	    .value = {CYAML_VALUE_MAPPING(
		CYAML_FLAG_POINTER_NULL | CYAML_FLAG_OPTIONAL,
		struct conf_raw_rate, conf_schema_rates)},
	};
}

static cyaml_schema_field_t conf_schema_value(const char *key, int field)
{
	if (conf_fields[field].kind == CONF_KIND_RATE)
		return conf_schema_rate(key, field);
	if (conf_is_list(conf_fields[field].kind))
		return conf_schema_list(key, field);
	return (cyaml_schema_field_t){
	    .key = key,
	    .data_offset = (uint32_t)(offsetof(struct conf_raw, value) +
				      (size_t)field * sizeof(char *)),
	    .value = {CYAML_VALUE_STRING(
		CYAML_FLAG_POINTER_NULL_STR | CYAML_FLAG_OPTIONAL, char, 0,
		CYAML_UNLIMITED)},
	};
}

/* The schema of the fields' table; the arrays end with an empty entry. */
static void conf_schema_build(struct conf_schema *s)
{
	size_t n_top = 0, n[CONF_SECTIONS] = {0};

	*s = (struct conf_schema){0};
	for (int i = 0; i < CONF_FIELDS; i++) {
		const char *name = conf_fields[i].name;
		const char *dot = strchr(name, '.');

		if (!dot) {
			s->top[n_top++] = conf_schema_value(name, i);
			continue;
		}
		for (int k = 0; k < CONF_SECTIONS; k++)
			if (strncmp(name, conf_sections[k],
				(size_t)(dot - name)) == 0)
				s->section[k][n[k]++] =
				    conf_schema_value(dot + 1, i);
	}
	for (size_t k = 0; k < CONF_SECTIONS; k++)
		s->top[n_top++] = (cyaml_schema_field_t){
		    .key = conf_sections[k],
		    .data_offset =
			(uint32_t)(offsetof(struct conf_raw, section) +
				   k * sizeof(struct conf_raw *)),
		    .value = {CYAML_VALUE_MAPPING(
			CYAML_FLAG_POINTER_NULL | CYAML_FLAG_OPTIONAL,
			struct conf_raw, s->section[k])},
		};
	s->root = (cyaml_schema_value_t){CYAML_VALUE_MAPPING(
	    CYAML_FLAG_POINTER_NULL, struct conf_raw, s->top)};
}

/* Append the value of ${NAME}; *p is behind the brace that opens, after the
 * call behind the one that closes. */
static int conf_expand_name(
    const char **p, struct tally_buf *out, struct tally_errmsg *msg)
{
	const char *start = *p, *end = start, *value;
	char name[CONF_NAME_MAX];

	while (isalnum((unsigned char)*end) || *end == '_')
		end++;
	if (*end != '}' || end == start || isdigit((unsigned char)*start) ||
	    (size_t)(end - start) >= sizeof(name))
		return tally_fail(msg, TALLY_EINVAL,
		    "'${' must be followed by the name of an environment "
		    "variable and '}'");
	(void)snprintf(name, sizeof(name), "%.*s", (int)(end - start), start);
	value = getenv(name);
	if (!value)
		return tally_fail(msg, TALLY_EINVAL,
		    "the environment has no variable '%s'", name);
	tally_buf_str(out, value);
	*p = end + 1;
	return 0;
}

/* A copy of text with each ${NAME} replaced. */
static int conf_expand(
    const char *text, char **out_value, struct tally_errmsg *msg)
{
	struct tally_buf b;
	size_t len;
	int err = 0;

	tally_buf_init(&b, CONF_VALUE_MAX);
	while (!err && *text) {
		if (text[0] == '$' && text[1] == '{') {
			text += 2;
			err = conf_expand_name(&text, &b, msg);
		} else {
			tally_buf_u8(&b, (uint8_t)*text++);
		}
	}
	tally_buf_u8(&b, 0);
	if (!err && b.err)
		err = tally_fail(msg, b.err, "%s", tally_err_text(b.err));
	if (!err)
		*out_value = (char *)tally_buf_take(&b, &len);
	tally_buf_fini(&b);
	return err;
}

/* Any kind of value as one text; NULL if there is none. */
static int conf_raw_text(const struct conf_raw *raw, int field,
    char **out_value, struct tally_errmsg *msg)
{
	const struct conf_raw_rate *rate = raw->rate[field];
	struct tally_buf b;
	int err;

	if (!rate && !raw->list[field])
		return raw->value[field]
			   ? conf_expand(raw->value[field], out_value, msg)
			   : 0;
	tally_buf_init(&b, CONF_FILE_MAX);
	if (rate) {
		tally_buf_str(&b, rate->limit ? rate->limit : "0");
		tally_buf_str(&b, "/");
		tally_buf_str(&b, rate->burst ? rate->burst : "0");
	}
	for (unsigned i = 0; i < raw->n[field]; i++) {
		tally_buf_str(&b, i ? "," : "");
		tally_buf_str(
		    &b, raw->list[field][i] ? raw->list[field][i] : "");
	}
	tally_buf_u8(&b, 0);
	err = b.err ? tally_fail(msg, b.err, "%s", tally_err_text(b.err))
		    : conf_expand((const char *)b.p, out_value, msg);
	tally_buf_fini(&b);
	return err;
}

static int conf_file_take(const struct conf_raw *raw, const char *name,
    struct conf_file *out, struct tally_errmsg *msg)
{
	for (int i = 0; i < CONF_FIELDS; i++) {
		const struct conf_raw *r = raw;
		int err;

		for (int k = 0; k < CONF_SECTIONS; k++)
			if (raw->section[k] && (raw->section[k]->value[i] ||
						   raw->section[k]->list[i] ||
						   raw->section[k]->rate[i]))
				r = raw->section[k];
		err = conf_raw_text(r, i, &out->value[i], msg);
		if (err) {
			tally_fail_prefix(msg, "%s:%u: %s", name, out->line[i],
			    conf_fields[i].name);
			return err;
		}
	}
	return 0;
}

static void *conf_cyaml_mem(void *ctx, void *p, size_t size)
{
	(void)ctx;
	if (size)
		return tally_try_realloc(p, size);
	free(p);
	return NULL;
}

static int conf_file_load(struct tally_bytes text, const char *name,
    struct conf_file *out, struct tally_errmsg *msg)
{
	const cyaml_config_t config = {
	    .mem_fn = conf_cyaml_mem, .flags = CYAML_CFG_NO_ALIAS};
	struct conf_schema schema;
	struct conf_raw *raw = NULL;
	cyaml_err_t bad;
	int err = 0;

	conf_schema_build(&schema);
	bad = cyaml_load_data(text.p, text.len, &config, &schema.root,
	    (cyaml_data_t **)&raw, NULL);
	if (bad == CYAML_ERR_OOM)
		err = tally_fail(msg, TALLY_ENOMEM, "%s: %s", name,
		    tally_err_text(TALLY_ENOMEM));
	else if (bad)
		err = tally_fail(
		    msg, TALLY_EINVAL, "%s: %s", name, cyaml_strerror(bad));
	else if (raw)
		err = conf_file_take(raw, name, out, msg);
	(void)cyaml_free(&config, &schema.root, raw, 0);
	return err;
}

int conf_file_parse(struct tally_bytes text, const char *name,
    struct conf_file *out, struct tally_errmsg *msg)
{
	bool any = false;
	int err;

	*out = (struct conf_file){0};
	err = conf_file_walk(text, name, out, &any, msg);
	if (err == TALLY_ENOMEM)
		return tally_fail(
		    msg, err, "%s: %s", name, tally_err_text(err));
	if (err || !any)
		return err;
	return conf_file_load(text, name, out, msg);
}

int conf_file_read(
    const char *path, struct conf_file *out, struct tally_errmsg *msg)
{
	char *text = NULL;
	size_t len = 0;
	ssize_t n = 1;
	int err = 0;
	int fd;

	*out = (struct conf_file){0};
	fd = open(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return tally_fail(msg, tally_err_from_errno(errno), "%s: %s",
		    path, strerror(errno));
	text = tally_alloc(CONF_FILE_MAX + 1);
	while (n > 0 && len <= CONF_FILE_MAX) {
		n = read(fd, text + len, CONF_FILE_MAX + 1 - len);
		len += n > 0 ? (size_t)n : 0;
	}
	if (n < 0)
		err = tally_fail(msg, tally_err_from_errno(errno), "%s: %s",
		    path, strerror(errno));
	else if (len > CONF_FILE_MAX)
		err = tally_fail(msg, TALLY_ETOOBIG, "%s: larger than %d bytes",
		    path, CONF_FILE_MAX);
	else
		err = conf_file_parse(tally_bytes(text, len), path, out, msg);
	free(text);
	(void)close(fd);
	return err;
}

void conf_file_fini(struct conf_file *f)
{
	for (int i = 0; i < CONF_FIELDS; i++) {
		if (f->value[i]) /* one may be a secret */
			explicit_bzero(f->value[i], strlen(f->value[i]));
		free(f->value[i]);
	}
	*f = (struct conf_file){0};
}
