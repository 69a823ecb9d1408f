// SPDX-License-Identifier: Apache-2.0
/* The configuration file parser: a recursive descent over libyaml events that
 * collects the text and line number of each field. */
#include <config.h>

#include "daemon/conf/conf_priv.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <yaml.h>

#include "base/file.h"

enum { CONF_NAME_MAX = 64, CONF_VALUE_MAX = 4096 };

/* The first error is stored in err and ends all loops. */
struct parser {
	yaml_parser_t yaml;
	yaml_event_t event;
	unsigned line;
	const char *file_name;
	struct conf_file *out;
	unsigned section_line[CONF_FIELDS]; /* by the section's first field */
	int err;
	struct tally_errmsg *msg;
};

static TALLY_PRINTF(2, 3) void reject(struct parser *p, const char *fmt, ...)
{
	char text[sizeof(p->msg->text)];
	va_list ap;

	if (p->err)
		return;
	va_start(ap, fmt);
	(void)vsnprintf(text, sizeof(text), fmt, ap);
	va_end(ap);
	p->err = tally_fail(
	    p->msg, TALLY_EINVAL, "%s:%u: %s", p->file_name, p->line, text);
}

static void advance(struct parser *p)
{
	const yaml_parser_t *y = &p->yaml;

	yaml_event_delete(&p->event);
	if (yaml_parser_parse(&p->yaml, &p->event)) {
		p->line = (unsigned)p->event.start_mark.line + 1;
		return;
	}
	p->line = 1 + (unsigned)(y->problem_mark.line ? y->problem_mark.line
						      : y->context_mark.line);
	reject(p, "%s", y->problem ? y->problem : "out of memory");
}

/* Advance; returns false at an event of type end or after an error. */
static bool next_item(struct parser *p, yaml_event_type_t end)
{
	advance(p);
	return !p->err && p->event.type != end;
}

/* Return the current scalar, valid until the next advance(), or NULL if the
 * event is not a scalar, is too long or contains a NUL. */
static const char *scalar(const struct parser *p)
{
	const char *text = (const char *)p->event.data.scalar.value;
	size_t len = p->event.data.scalar.length;

	if (p->event.type != YAML_SCALAR_EVENT || len > CONF_VALUE_MAX)
		return NULL;
	return strlen(text) == len ? text : NULL;
}

static bool is_null(const struct parser *p)
{
	const char *text = scalar(p);

	if (!text)
		return false;
	return !*text ||
	       (p->event.data.scalar.style == YAML_PLAIN_SCALAR_STYLE &&
		   (strcmp(text, "~") == 0 || strcasecmp(text, "null") == 0));
}

/* Record the line on which name appears, rejecting duplicates. */
static void mark_seen(struct parser *p, const char *name, unsigned *line)
{
	if (*line)
		reject(p, "duplicate '%s', first set on line %u", name, *line);
	*line = p->line;
}

/* Append text to out, replacing each ${NAME} from the environment. */
static void expand(struct parser *p, const char *field, const char *text,
    struct tally_buf *out)
{
	const char *ref;

	while ((ref = strstr(text, "${"))) {
		const char *start = ref + 2, *value;
		char name[CONF_NAME_MAX];
		int len = 0;

		while (isalnum((unsigned char)start[len]) || start[len] == '_')
			len++;
		if (start[len] != '}' || len == 0 || len >= CONF_NAME_MAX ||
		    isdigit((unsigned char)*start)) {
			reject(p,
			    "%s: '${' must be followed by the name of an environment variable and '}'",
			    field);
			return;
		}
		(void)snprintf(name, sizeof(name), "%.*s", len, start);
		value = getenv(name);
		if (!value) {
			reject(p, "%s: environment variable '%s' is not set",
			    field, name);
			return;
		}
		tally_buf_put(out, text, (size_t)(ref - text));
		tally_buf_str(out, value);
		text = start + len + 1;
	}
	tally_buf_str(out, text);
}

/* Convert [a, b] to "a,b". */
static void parse_list(
    struct parser *p, const char *name, struct tally_buf *out)
{
	if (p->event.type != YAML_SEQUENCE_START_EVENT)
		reject(p, "'%s' must be a list: [a, b]", name);
	for (int i = 0; next_item(p, YAML_SEQUENCE_END_EVENT); i++) {
		const char *text = scalar(p);

		tally_buf_str(out, i ? "," : "");
		if (text)
			expand(p, name, text, out);
		else
			reject(p,
			    "each element of '%s' must be one plain value of at most %d bytes",
			    name, CONF_VALUE_MAX);
	}
}

/* Convert {limit: N, burst: M} to "N/M". */
static void parse_rate(
    struct parser *p, const char *name, struct tally_buf *out)
{
	struct {
		char text[CONF_VALUE_MAX + 1];
		unsigned line;
	} limit = {"0", 0}, burst = {"0", 0}, *member;

	if (p->event.type != YAML_MAPPING_START_EVENT)
		reject(p, "'%s' must be {limit: N, burst: N}", name);
	while (next_item(p, YAML_MAPPING_END_EVENT)) {
		const char *key = scalar(p), *text;

		if (key && strcmp(key, "limit") == 0) {
			member = &limit;
		} else if (key && strcmp(key, "burst") == 0) {
			member = &burst;
		} else {
			reject(p, "unknown field '%s.%.64s'", name,
			    key ? key : "?");
			return;
		}
		mark_seen(p, key, &member->line);
		advance(p);
		text = scalar(p);
		if (text)
			memcpy(member->text, text, strlen(text) + 1);
		else
			reject(p, "'%s' must be {limit: N, burst: N}", name);
	}
	expand(p, name, limit.text, out);
	tally_buf_str(out, "/");
	expand(p, name, burst.text, out);
}

static void parse_field(struct parser *p, int id)
{
	const struct conf_field *f = &conf_fields[id];
	struct tally_buf value = tally_buf(CONF_VALUE_MAX);
	const char *text;
	size_t len;

	mark_seen(p, f->name, &p->out->line[id]);
	advance(p);
	/* This is how a template renders an unset variable. */
	if (id == CONF_LISTEN_ALLOW && is_null(p))
		reject(p,
		    "'%s' is empty; list the clients, or write [] to admit all",
		    f->name);
	if (is_null(p))
		return;
	text = scalar(p);
	if (conf_is_list(f->kind))
		parse_list(p, f->name, &value);
	else if (f->kind == CONF_KIND_RATE)
		parse_rate(p, f->name, &value);
	else if (text)
		expand(p, f->name, text, &value);
	else
		reject(p, "'%s' must be one plain value of at most %d bytes",
		    f->name, CONF_VALUE_MAX);
	tally_buf_u8(&value, 0);
	if (!p->err && value.err) {
		reject(p, "%s: %s", f->name, tally_err_text(value.err));
		p->err = value.err;
	}
	if (!p->err)
		p->out->value[id] = (char *)tally_buf_take(&value, &len);
	tally_buf_fini(&value);
}

/* Return the field called name, the first field of that section, or -1. */
static int find_field(const char *name)
{
	size_t len = strlen(name);

	for (int i = 0; i < CONF_FIELDS; i++) {
		const char *field = conf_fields[i].name;

		if (strncmp(field, name, len) == 0 &&
		    (field[len] == '\0' || field[len] == '.'))
			return i;
	}
	return -1;
}

/* Parse the fields of a section, or of the top level if section is "". */
static void parse_section(struct parser *p, const char *section)
{
	advance(p);
	if (is_null(p))
		return;
	if (p->event.type != YAML_MAPPING_START_EVENT) {
		if (*section)
			reject(p,
			    "'%s' is a section: indent its fields below it",
			    section);
		else
			reject(p, "expected 'field: value' lines");
	}
	while (next_item(p, YAML_MAPPING_END_EVENT)) {
		const char *key = scalar(p);
		char name[2 * CONF_NAME_MAX];
		int id;

		(void)snprintf(name, sizeof(name), "%.60s%s%.60s", section,
		    *section ? "." : "", key ? key : "?");
		id = key && !strchr(key, '.') ? find_field(name) : -1;
		if (id < 0) {
			reject(p, "unknown field '%s'", name);
		} else if (strcmp(conf_fields[id].name, name) == 0) {
			parse_field(p, id);
		} else {
			mark_seen(p, name, &p->section_line[id]);
			parse_section(p, name);
		}
	}
}

int conf_file_parse(struct tally_bytes text, const char *name,
    struct conf_file *out, struct tally_errmsg *msg)
{
	struct parser p = {.file_name = name, .out = out, .msg = msg};

	*out = (struct conf_file){0};
	if (text.len == 0)
		return 0;
	if (!yaml_parser_initialize(&p.yaml))
		return tally_fail(msg, TALLY_ENOMEM, "%s: out of memory", name);
	yaml_parser_set_input_string(&p.yaml, text.p, text.len);
	advance(&p); /* stream start */
	if (next_item(&p, YAML_STREAM_END_EVENT)) {
		parse_section(&p, "");
		advance(&p); /* document end */
		if (next_item(&p, YAML_STREAM_END_EVENT))
			reject(&p, "only one YAML document is allowed");
	}
	yaml_event_delete(&p.event);
	yaml_parser_delete(&p.yaml);
	return p.err;
}

int conf_file_read(
    const char *path, struct conf_file *out, struct tally_errmsg *msg)
{
	struct tally_buf text = tally_buf(CONF_FILE_MAX);
	int err;

	*out = (struct conf_file){0};
	err = tally_file_get(path, &text, msg);
	if (!err)
		err = conf_file_parse(tally_buf_bytes(&text), path, out, msg);
	tally_buf_fini(&text);
	return err;
}

void conf_file_fini(struct conf_file *f)
{
	for (int i = 0; i < CONF_FIELDS; i++) {
		if (f->value[i]) /* may be a secret */
			explicit_bzero(f->value[i], strlen(f->value[i]));
		free(f->value[i]);
	}
	*f = (struct conf_file){0};
}
