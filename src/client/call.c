// SPDX-License-Identifier: Apache-2.0
/* Command syntax and request encoding, derived from the operation table. */
#include <config.h>

#include "client/call.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/duration.h"
#include "base/json_writer.h"
#include "base/mem.h"
#include "base/text.h"
#include "wire/api/json.h"
#include "wire/api/point.h"

enum {
	CALL_TARGET_MAX = 65536,
	CALL_BODY_MAX = 512 << 20,
	CALL_QUOTE_MAX = 80, /* bytes of a word repeated in an error message */
	CALL_HELP_COLUMN = 26,
	CALL_HELP_WIDTH = 76,
};

/* call->values has an element for each of the operation's own arguments, then
 * one for each common argument that it accepts, then one with arg NULL. */
struct call_value {
	const struct op_arg *arg;
	bool is_common;
	bool is_set;
	bool has_user_syntax;  /* see struct tally_request */
	struct tally_buf text; /* followed by a NUL that len does not count */
};

void call_init(struct call *call, const struct op *op)
{
	const struct op_schema *own = op->schema(), *common = op_common();
	struct call_value *v =
	    tally_alloc((own->count + common->count + 1) * sizeof(*v));

	*call = (struct call){.op = op, .relative = op->space, .values = v};
	for (size_t i = 0; i < own->count; i++)
		*v++ = (struct call_value){.arg = &own->args[i]};
	for (size_t i = 0; i < common->count; i++)
		if (op_accepts(op, &common->args[i]))
			*v++ = (struct call_value){
			    .arg = &common->args[i], .is_common = true};
	for (v = call->values; v->arg; v++)
		tally_buf_init(&v->text, CALL_BODY_MAX);
	tally_buf_init(&call->target, CALL_TARGET_MAX);
	tally_buf_init(&call->body, CALL_BODY_MAX);
}

void call_fini(struct call *call)
{
	for (struct call_value *v = call->values; v && v->arg; v++)
		tally_buf_fini(&v->text);
	free(call->values);
	tally_buf_fini(&call->target);
	tally_buf_fini(&call->body);
	*call = (struct call){0};
}

static struct call_value *call_find(const struct call *call, const char *name)
{
	for (struct call_value *v = call->values; v->arg; v++)
		if (strcmp(v->arg->name, name) == 0)
			return v;
	return NULL;
}

void call_put(struct call *call, const char *name, struct tally_bytes value)
{
	struct call_value *v = call_find(call, name);

	tally_assert(v && "the operation has no such argument");
	v->is_set = true;
	tally_buf_reset(&v->text);
	tally_buf_put(&v->text, value.p, value.len);
	tally_buf_u8(&v->text, 0);
	v->text.len = v->text.err ? 0 : value.len;
}

void call_put_text(struct call *call, const char *name, const char *text)
{
	call_put(call, name, tally_bytes_str(text));
}

void call_put_number(struct call *call, const char *name, uint64_t number)
{
	char text[24];

	(void)snprintf(text, sizeof(text), "%" PRIu64, number);
	call_put_text(call, name, text);
}

void call_unset(struct call *call, const char *name)
{
	struct call_value *v = call_find(call, name);

	tally_assert(v && "the operation has no such argument");
	v->is_set = false;
}

const char *call_get(const struct call *call, const char *name)
{
	const struct call_value *v = call_find(call, name);

	if (!v || !v->is_set)
		return NULL;
	return v->text.err ? "" : (const char *)v->text.p;
}

bool call_is_true(const struct call *c, const char *name)
{
	const char *value = call_get(c, name);

	return value && strcmp(value, "true") == 0;
}

/* --- syntax */

bool call_needs_document(const struct op *op)
{
	const struct op_schema *schema = op->schema();

	for (size_t i = 0; i < schema->count; i++)
		if (schema->args[i].type == ARG_LIST)
			return true;
	return false;
}

bool call_accepts_document(const struct op *op)
{
	return !(op->methods & OP_GET) && op->methods & (OP_POST | OP_PUT) &&
	       !(op->flags & OP_RAW_BODY) && !strchr(op->routes[0], '{');
}

bool call_is_name(const struct op *op, const struct op_arg *arg)
{
	if (op->space == TALLY_SPACE_EVENTS || !(arg->flags & ARG_POSITIONAL))
		return false;
	return arg->flags & ARG_TARGET || arg->type == ARG_PATH ||
	       strcmp(arg->name, "path") == 0;
}

/* Return the argument that has a value and excludes arg, or NULL. */
static const struct op_arg *call_alternative(
    const struct call *call, const struct op_arg *arg)
{
	for (const struct call_value *v = call->values; v->arg; v++)
		if (v->is_set && arg->group && v->arg->group == arg->group &&
		    !v->is_common)
			return v->arg;
	return NULL;
}

static bool call_is_offered(const struct call *call, const struct op_arg *arg)
{
	return !call_needs_document(call->op) &&
	       op_choice(call->omit, tally_bytes_str(arg->name)) < 0;
}

/* Return true if v is a common argument that the user may give as an option. */
static bool call_offers_common(
    const struct call *call, const struct call_value *v)
{
	return v->is_common && call_find(call, v->arg->name) == v &&
	       call_is_offered(call, v->arg) &&
	       op_choice(call->offer, tally_bytes_str(v->arg->name)) >= 0;
}

static const struct op_arg *call_next(
    const struct call *call, const struct op_arg *previous, bool positional)
{
	const struct op_schema *schema = call->op->schema();
	size_t i = previous ? (size_t)(previous - schema->args) + 1 : 0;

	for (; i < schema->count; i++) {
		const struct op_arg *arg = &schema->args[i];

		if (!!(arg->flags & ARG_POSITIONAL) == positional &&
		    call_is_offered(call, arg) && !call->values[i].is_set &&
		    !call_alternative(call, arg))
			return arg;
	}
	return NULL;
}

const struct op_arg *call_next_operand(
    const struct call *call, const struct op_arg *previous)
{
	return call_next(call, previous, true);
}

const struct op_arg *call_next_option(
    const struct call *call, const struct op_arg *previous)
{
	return call_next(call, previous, false);
}

const char *call_arg_name(const struct op_arg *arg, char out[CALL_NAME_MAX])
{
	bool is_operand = arg->flags & ARG_POSITIONAL;

	(void)snprintf(out, CALL_NAME_MAX, "%s%s", is_operand ? "" : "--",
	    is_operand && arg->placeholder ? arg->placeholder : arg->name);
	for (char *p = out; *p; p++) {
		if (is_operand)
			*p = (char)toupper((unsigned char)*p);
		else if (*p == '_')
			*p = '-';
	}
	return out;
}

static bool call_is_required(const struct call *call, const struct op_arg *arg)
{
	return (arg->flags & ARG_REQUIRED && !arg->preset) ||
	       op_choice(call->require, tally_bytes_str(arg->name)) >= 0;
}

/* Return the word that stands for an option's value in help. */
static const char *call_value_name(const struct op_arg *arg)
{
	if (arg->placeholder)
		return arg->placeholder;
	if (arg->flags & ARG_SECONDS)
		return "DURATION";
	if (arg->type == ARG_U64 || arg->type == ARG_I64)
		return "N";
	if (arg->type == ARG_STRINGS)
		return "LIST";
	return arg->type == ARG_JSON || arg->type == ARG_OBJECT ? "JSON"
								: "TEXT";
}

void call_put_synopsis(const struct call *call, struct tally_buf *out)
{
	char name[CALL_NAME_MAX];

	for (const struct op_arg *arg = NULL;
	     (arg = call_next_option(call, arg));)
		if (call_is_required(call, arg) && !arg->group)
			tally_buf_printf(out, " %s %s",
			    call_arg_name(arg, name), call_value_name(arg));
	for (const struct op_arg *arg = NULL;
	     (arg = call_next_operand(call, arg));)
		tally_buf_printf(out,
		    call_is_required(call, arg) ? " %s" : " [%s]",
		    call_is_required(call, arg) && arg->choices
			? arg->choices
			: call_arg_name(arg, name));
}

static void call_put_help_line(const struct op_arg *arg, int indent,
    const char *name, struct tally_buf *out)
{
	tally_buf_printf(out, "%*s%-*s %s", indent, "",
	    CALL_HELP_COLUMN - indent, name, arg->help);
	if (arg->choices)
		tally_buf_printf(out, ": %s", arg->choices);
	if (arg->preset)
		tally_buf_printf(out, " (default %s)", arg->preset);
	tally_buf_u8(out, '\n');
}

static void call_put_fields(
    const struct op_schema *schema, int indent, struct tally_buf *out)
{
	for (size_t i = 0; i < schema->count; i++) {
		const struct op_arg *arg = &schema->args[i];
		char name[CALL_NAME_MAX];

		(void)snprintf(name, sizeof(name), "\"%s\"%s", arg->name,
		    arg->type == ARG_LIST ? ": [{...}]" : "");
		call_put_help_line(arg, indent, name, out);
		if (arg->schema)
			call_put_fields(arg->schema(), indent + 2, out);
	}
}

void call_put_help(const struct call *call, struct tally_buf *out)
{
	char name[CALL_NAME_MAX], option[2 * CALL_NAME_MAX];

	if (call_needs_document(call->op))
		call_put_fields(call->op->schema(), 2, out);
	for (const struct op_arg *arg = NULL;
	     (arg = call_next_operand(call, arg));)
		call_put_help_line(arg, 2, call_arg_name(arg, name), out);
	for (const struct op_arg *arg = NULL;
	     (arg = call_next_option(call, arg));) {
		(void)snprintf(option, sizeof(option), "%s %s",
		    call_arg_name(arg, name),
		    arg->type == ARG_BOOL ? "" : call_value_name(arg));
		call_put_help_line(arg, 2, option, out);
		if (arg->schema)
			call_put_fields(arg->schema(), 4, out);
	}
	for (const struct call_value *v = call->values; v->arg; v++) {
		(void)snprintf(option, sizeof(option), "%s %s",
		    call_arg_name(v->arg, name), call_value_name(v->arg));
		if (call_offers_common(call, v))
			call_put_help_line(v->arg, 2, option, out);
	}
}

void call_put_paragraph(const char *text, struct tally_buf *out)
{
	size_t column = 0;

	if (!text)
		return;
	while (*text) {
		size_t len = strcspn(text, " ");

		if (column + 1 + len > CALL_HELP_WIDTH)
			column = 0;
		tally_buf_u8(out, column ? ' ' : '\n');
		tally_buf_put(out, text, len);
		column += len + (column > 0);
		text += len + (text[len] == ' ');
	}
	tally_buf_u8(out, '\n');
}

/* --- parsing */

/* The arguments of "%.*s" for a word in an error message. */
#define QUOTED(word)                                                           \
	(int)((word).len < CALL_QUOTE_MAX ? (word).len : CALL_QUOTE_MAX),      \
	    (word).len ? (const char *)(word).p : ""

bool call_parse_number(const char *text, bool is_seconds, uint64_t *out)
{
	return (is_seconds || !text[strspn(text, "0123456789")]) &&
	       tally_duration_parse(
		   tally_bytes_str(text), TALLY_DURATION_S, out);
}

/* Store an integer in its canonical form. Return NULL, or a description of what
 * was expected, which may be in buf. */
static const char *call_take_integer(struct call *call,
    const struct op_arg *arg, struct tally_bytes word, char buf[CALL_NAME_MAX])
{
	bool is_seconds = arg->flags & ARG_SECONDS;
	uint64_t max = arg->max ? arg->max : UINT64_MAX, n;
	bool has_sign, is_negative;
	char text[32];

	(void)snprintf(text, sizeof(text), "%.*s", QUOTED(word));
	has_sign = arg->type == ARG_I64 && (*text == '+' || *text == '-');
	is_negative = has_sign && *text == '-';
	if (strlen(text) != word.len ||
	    !call_parse_number(text + has_sign, is_seconds, &n))
		return is_seconds ? "a duration such as 90, 15m, 12h or 30d"
				  : "a decimal integer";
	if (arg->type == ARG_I64 && n > (uint64_t)INT64_MAX + is_negative)
		return "a signed 64-bit integer";
	if (arg->type == ARG_U64 && arg->flags & ARG_POSITIONAL &&
	    (n < arg->min || n > max)) {
		(void)snprintf(buf, CALL_NAME_MAX, "%s %" PRIu64,
		    n > max ? "at most" : "at least", n > max ? max : arg->min);
		return buf;
	}
	(void)snprintf(
	    text, sizeof(text), "%s%" PRIu64, is_negative ? "-" : "", n);
	call_put_text(call, arg->name, text);
	return NULL;
}

static bool call_is_json(struct tally_bytes text)
{
	return tally_json_take(&text, NULL) && !text.len;
}

/* Continue the call as op, with the arguments that both operations have. */
static void call_become(struct call *call, const struct op *op)
{
	struct call old = *call;

	call_init(call, op);
	call->relative = old.relative;
	call->space = old.space;
	call->offer = old.offer;
	for (const struct call_value *v = old.values; v->arg; v++) {
		struct call_value *same = call_find(call, v->arg->name);

		if (!v->is_set || !same)
			continue;
		call_put(call, v->arg->name, tally_buf_bytes(&v->text));
		same->has_user_syntax = v->has_user_syntax;
	}
	call_fini(&old);
}

int call_set_space(
    struct call *call, enum tally_space space, struct tally_errmsg *msg)
{
	static const char *const prefixes[] = {[TALLY_SPACE_KEYS] = "",
	    [TALLY_SPACE_CACHE] = "cache_",
	    [TALLY_SPACE_BLOBS] = "blob_"};
	const struct op *op = call->op;
	const enum tally_space own = op->space ? op->space : TALLY_SPACE_KEYS;
	char name[CALL_NAME_MAX];

	call->space = space;
	if (!space || (space == own && !(op->flags & OP_ALL_SPACES)))
		return 0;
	if (op->flags & OP_SPACE) {
		call_put_text(call, "space", tally_space_name(space));
		return 0;
	}
	if (op->flags & OP_ALL_SPACES)
		return space != TALLY_SPACE_CACHE
			   ? 0
			   : tally_fail(msg, TALLY_EINVAL,
				 "the cache has no history; name a key or a blob");
	(void)snprintf(name, sizeof(name), "%s%s", prefixes[space],
	    op->name + strlen(prefixes[own]));
	if (!op_find(name))
		return tally_fail(msg, TALLY_EINVAL,
		    "this command does not apply to /%s; %s",
		    tally_space_name(space),
		    space == TALLY_SPACE_BLOBS
			? "use a key, or replace the whole blob with `tally set`"
			: "name an entry of /blobs");
	call_become(call, op_find(name));
	return 0;
}

/* Return true if word, the name of path in space, appears to exclude the same
 * path in another namespace. */
static bool call_singles_out_space(
    struct tally_bytes word, enum tally_space space, struct tally_bytes path)
{
	if (space != TALLY_SPACE_KEYS)
		return space == TALLY_SPACE_BLOBS;
	if (!path.len)
		return true;
	/* Some paths cannot be written without "/keys/". */
	return *word.p == '/' && !*tally_name_prefix(space, path);
}

static int call_take_name(struct call *call, const struct op_arg *arg,
    struct tally_bytes word, struct tally_errmsg *msg)
{
	const unsigned flags = call->op->flags;
	enum tally_space space;
	struct tally_bytes path;
	const int err =
	    tally_name_parse(word, call->relative, &space, &path, msg);

	if (err)
		return err;
	if (call->space && space && call->space != space)
		return tally_fail(msg, TALLY_EINVAL,
		    "the names are in /%s and /%s, but must be in one namespace; "
		    "use `tally cp` to copy between them",
		    tally_space_name(call->space), tally_space_name(space));
	if (!path.len && arg->type == ARG_PATH && !(arg->flags & ARG_ROOT_OK))
		return tally_fail(msg, TALLY_EINVAL,
		    "'%.*s' is a directory; name an entry in it", QUOTED(word));
	if (flags & OP_ALL_SPACES && !(flags & OP_SPACE) &&
	    call_singles_out_space(word, space, path))
		return tally_fail(msg, TALLY_EINVAL,
		    "this command applies to keys and blobs alike; write `%s%.*s` for both",
		    path.len ? tally_name_prefix(TALLY_SPACE_KEYS, path) : "/",
		    QUOTED(path));
	/* These operations refuse an empty path, as from an unset variable. */
	if (!path.len && arg->type == ARG_BYTES &&
	    strcmp(arg->name, "path") == 0)
		path = tally_bytes_str("/");
	call->space = space ? space : call->space;
	call_put(call, arg->name, path);
	return 0;
}

/* Report whether the daemon may be unable to decode a word that call_take has
 * accepted. */
static bool call_may_be_malformed(
    const struct op_arg *arg, struct tally_bytes word)
{
	if (arg->type == ARG_ENUM)
		return op_choice(arg->choices, word) < 0;
	if (arg->type == ARG_TEXT || arg->type == ARG_STRINGS)
		return !tally_json_can(word);
	return arg->type == ARG_OBJECT || arg->type == ARG_OCTAL;
}

static const char *call_choices(const struct op_arg *arg)
{
	if (arg->type == ARG_BOOL)
		return "true|false";
	return arg->flags & ARG_POSITIONAL ? arg->choices : NULL;
}

static int call_refuse_empty(
    const struct call *call, const struct op_arg *arg, struct tally_errmsg *msg)
{
	const char *advice = "give a value, or omit it";
	char name[CALL_NAME_MAX];

	if (call_is_name(call->op, arg) &&
	    (arg->type == ARG_BYTES || arg->flags & ARG_ROOT_OK))
		advice = "write / for the top of the store";
	else if (call_is_required(call, arg))
		advice = "give a value";
	return tally_fail(msg, TALLY_EINVAL, "%s is empty; %s",
	    call_arg_name(arg, name), advice);
}

/* Store one word. Paths, lengths, and the choices and bounds of options are
 * left for the daemon to check. */
static int call_take(struct call *call, const struct op_arg *arg,
    struct tally_bytes word, struct tally_errmsg *msg)
{
	const char *choices = call_choices(arg);
	const struct op_arg *alternative = call_alternative(call, arg);
	char name[CALL_NAME_MAX], buf[CALL_NAME_MAX];
	const char *expected = NULL;

	(void)call_arg_name(arg, name);
	if (call_get(call, arg->name))
		return tally_fail(
		    msg, TALLY_EINVAL, "%s is given more than once", name);
	if (alternative)
		return tally_fail(msg, TALLY_EINVAL, "%s conflicts with %s",
		    name, call_arg_name(alternative, buf));
	if (!word.len && !op_arg_may_be_empty(arg))
		return call_refuse_empty(call, arg, msg);
	/* Otherwise the mode would be ignored for an existing entry. */
	if (strcmp(arg->name, "perm") == 0)
		call_put_text(call, "strict_perm", "true");
	if (call_is_name(call->op, arg))
		return call_take_name(call, arg, word, msg);
	if (arg->type == ARG_U64 || arg->type == ARG_I64)
		expected = call_take_integer(call, arg, word, buf);
	else if (choices && op_choice(choices, word) < 0)
		expected = choices;
	else if ((arg->type == ARG_OBJECT ||
		     (arg->type == ARG_JSON && !(arg->flags & ARG_BODY))) &&
		 !call_is_json(word))
		expected = "JSON";
	else
		call_put(call, arg->name, word);
	if (expected)
		return tally_fail(msg, TALLY_EINVAL,
		    "invalid %s '%.*s': expected %s", name, QUOTED(word),
		    expected);
	call_find(call, arg->name)->has_user_syntax =
	    call_may_be_malformed(arg, word);
	return 0;
}

bool call_is_option(struct tally_bytes word)
{
	return word.len > 2 && word.p[0] == '-' && word.p[1] == '-' &&
	       islower(word.p[2]);
}

/* Return the part of an option that precedes any '='. */
static struct tally_bytes call_option_name(struct tally_bytes word)
{
	const uint8_t *equals = memchr(word.p, '=', word.len);

	return equals ? tally_bytes(word.p, (size_t)(equals - word.p)) : word;
}

const struct op_arg *call_find_option(
    const struct call *call, struct tally_bytes word)
{
	char name[CALL_NAME_MAX];

	for (const struct call_value *v = call->values; v->arg; v++) {
		const struct op_arg *arg = v->arg;

		if (!(arg->flags & ARG_POSITIONAL) &&
		    (v->is_common ? call_offers_common(call, v)
				  : call_is_offered(call, arg)) &&
		    tally_bytes_eq(call_option_name(word),
			tally_bytes_str(call_arg_name(arg, name))))
			return arg;
	}
	return NULL;
}

int call_parse_option(struct call *call, const struct tally_bytes *words,
    size_t count, size_t *at, struct tally_errmsg *msg)
{
	struct tally_bytes word = words[(*at)++], name = call_option_name(word);
	const struct op_arg *arg = call_find_option(call, word);

	if (!arg)
		return tally_fail(msg, TALLY_EINVAL,
		    "unknown option %.*s; if it is an operand, put -- before it",
		    QUOTED(name));
	if (name.len < word.len)
		word =
		    tally_bytes(word.p + name.len + 1, word.len - name.len - 1);
	else if (arg->type == ARG_BOOL)
		word = tally_bytes_str("true");
	else if (*at < count)
		word = words[(*at)++];
	else
		return tally_fail(
		    msg, TALLY_EINVAL, "%.*s requires a value", QUOTED(name));
	return call_take(call, arg, word, msg);
}

/* Apply presets, report the first required argument that has no value, and
 * select the namespace. */
static int call_complete(struct call *call, struct tally_errmsg *msg)
{
	char name[CALL_NAME_MAX];

	for (struct call_value *v = call->values; v->arg; v++) {
		if (v->is_set || v->is_common || call_alternative(call, v->arg))
			continue;
		if (v->arg->preset)
			call_put_text(call, v->arg->name, v->arg->preset);
		else if (call_is_required(call, v->arg))
			return tally_fail(msg, TALLY_EINVAL, "%s is missing",
			    call_arg_name(v->arg, name));
	}
	return call_set_space(
	    call, call->space ? call->space : call->relative, msg);
}

/* An ID begins with YYYYMMDDTHHMMSS. */
static bool call_is_backup_id(const char *text)
{
	static const char digits[] = "0123456789";

	return strspn(text, digits) == 8 && text[8] == 'T' &&
	       strspn(text + 9, digits) == 6 && !strchr(text, '/');
}

bool call_is_point(struct tally_bytes word)
{
	char text[POINT_TEXT_MAX + 1] = "";
	struct point_spec p;

	if (word.len && word.len < sizeof(text))
		memcpy(text, word.p, word.len);
	if (!point_parse(text, &p))
		return false;
	if (p.kind != POINT_BACKUP || p.backup != text)
		return true;
	/* Any other bare label could as well be a path. */
	return strcmp(text, "latest") == 0 || call_is_backup_id(text);
}

/* Return true if byte i is part of a ",", "-" or ".." inside the word. */
static bool call_is_separator(struct tally_bytes word, size_t i)
{
	if (i == 0 || i + 1 == word.len)
		return false;
	if (word.p[i] == '.')
		return word.p[i - 1] == '.' || word.p[i + 1] == '.';
	return word.p[i] == ',' || word.p[i] == '-';
}

/* Return true for a number, a range of numbers, or a list of these. */
static bool call_is_numbers(struct tally_bytes word)
{
	for (size_t i = 0; i < word.len; i++)
		if (!isdigit(word.p[i]) && !call_is_separator(word, i))
			return false;
	return word.len;
}

/* In "[NUMBER...] [PATH]", the list takes the numbers in any position. */
static int call_parse_list(struct call *call, const struct op_arg *list,
    const struct tally_bytes *words, size_t count, struct tally_errmsg *msg)
{
	const struct op_arg *arg = list;
	struct tally_buf joined = tally_buf(SIZE_MAX);
	int err = 0;

	for (size_t at = 0; !err && at < count; at++) {
		if (call_is_numbers(words[at])) {
			tally_buf_put(&joined, ",", joined.len > 0);
			tally_buf_put(&joined, words[at].p, words[at].len);
		} else if ((arg = call_next_operand(call, arg))) {
			err = call_take(call, arg, words[at], msg);
		} else {
			err = tally_fail(msg, TALLY_EINVAL,
			    "unexpected operand '%.*s'", QUOTED(words[at]));
		}
	}
	if (!err && joined.err)
		err = joined.err;
	if (!err && joined.len)
		err = call_take(call, list, tally_buf_bytes(&joined), msg);
	tally_buf_fini(&joined);
	return err ? err : call_complete(call, msg);
}

/* Return true if word is meant for an operand after arg. */
static bool call_skips_operand(struct call *call, const struct op_arg *arg,
    struct tally_bytes word, bool is_last)
{
	if (call_is_required(call, arg) || !call_next_operand(call, arg))
		return false;
	/* In "[CATEGORY] NUMBER", a number skips the keyword. */
	if (arg->type == ARG_ENUM && word.len && isdigit(*word.p) &&
	    op_choice(arg->choices, word) < 0)
		return true;
	/* In "[POINT] [PATH]", a last word may be either. */
	return arg->flags & ARG_POINT && is_last && !call_is_point(word);
}

int call_parse_operands(struct call *call, const struct tally_bytes *words,
    size_t count, struct tally_errmsg *msg)
{
	const struct op_arg *arg = NULL;
	size_t at = 0;

	while (at < count) {
		int err;

		arg = call_next_operand(call, arg);
		if (!arg)
			break;
		if (arg->type == ARG_STRINGS)
			return call_parse_list(
			    call, arg, words + at, count - at, msg);
		if (call_skips_operand(call, arg, words[at], at + 1 == count))
			continue;
		err = call_take(call, arg, words[at++], msg);
		if (err)
			return err;
	}
	if (at < count)
		return tally_fail(msg, TALLY_EINVAL,
		    "unexpected operand '%.*s'", QUOTED(words[at]));
	return call_complete(call, msg);
}

/* --- encoding */

static void call_encode_member(
    struct json_writer *w, const struct call_value *v)
{
	const struct tally_bytes text = tally_buf_bytes(&v->text);
	enum op_type type = v->arg->type;
	/* Larger integers are strings, because JSON parsers round them. */
	bool is_number = type == ARG_U64 && text.len < 16;

	if (is_number || type == ARG_BOOL || type == ARG_JSON ||
	    type == ARG_OBJECT) {
		json_raw(w, v->arg->name, text);
	} else if (type == ARG_STRINGS && tally_json_can(text)) {
		struct tally_bytes rest = text;

		json_array(w, v->arg->name);
		do
			json_text(w, NULL, tally_bytes_cut(&rest, ','));
		while (rest.len);
		if (text.len && text.p[text.len - 1] == ',')
			json_str(w, NULL, "");
		json_end(w);
	} else {
		json_bytes(w, v->arg->name, text);
	}
}

/* Write the path of the request. *out_captured receives the argument that is
 * part of it, if any. */
static int call_encode_route(struct call *call,
    const struct call_value **out_captured, struct tally_errmsg *msg)
{
	const char *route = call->op->routes[0], *open = strchrnul(route, '{');
	const struct call_value *v;
	char name[CALL_NAME_MAX];

	tally_buf_put(&call->target, route, (size_t)(open - route));
	if (!*open)
		return 0;
	(void)snprintf(
	    name, sizeof(name), "%.*s", (int)strcspn(open + 1, "}"), open + 1);
	*out_captured = v = call_find(call, name);
	tally_assert(v && "the route names no argument");
	if (!v->text.len)
		return tally_fail(msg, TALLY_EINVAL,
		    "invalid %s '%.*s': expected %s",
		    call_arg_name(v->arg, name), QUOTED(v->text), v->arg->help);
	for (const uint8_t *c = v->text.p; c < v->text.p + v->text.len; c++)
		tally_buf_printf(&call->target,
		    isgraph(*c) && !strchr("/?#%", *c) ? "%c" : "%%%02X", *c);
	tally_buf_str(&call->target, strchrnul(open, '}') + 1);
	return 0;
}

/* Return the argument that is sent as the raw body, or NULL. */
static const struct call_value *call_raw_body(const struct call *call)
{
	for (const struct call_value *v = call->values; v->arg; v++)
		if (v->is_set && v->arg->flags & ARG_BODY)
			return v;
	return NULL;
}

static bool call_has_user_syntax(const struct call *call)
{
	for (const struct call_value *v = call->values; v->arg; v++)
		if (v->has_user_syntax)
			return true;
	return call->document.p != NULL;
}

/* Point request at the encoded call. raw is the value that is its body,
 * if any. */
static void call_fill_request(struct call *call, const struct call_value *raw,
    struct tally_request *request)
{
	request->method = op_method_name(call->op->methods);
	request->target = (const char *)call->target.p;
	request->is_read = call->op->methods & OP_GET;
	/* The client must not add its own default to the user's choice. */
	if (call_find(call, "consistency") && call_get(call, "consistency"))
		request->linearizable = true;
	request->has_user_syntax = call_has_user_syntax(call);
	request->type = raw || call->op->flags & OP_RAW_BODY
			    ? "application/octet-stream"
			    : NULL;
	if (call->document.p)
		request->body = call->document;
	else
		request->body = tally_buf_bytes(raw ? &raw->text : &call->body);
}

int call_encode(
    struct call *call, struct tally_request *request, struct tally_errmsg *msg)
{
	const struct call_value *raw = call_raw_body(call), *captured = NULL;
	bool is_json = !raw && call_accepts_document(call->op);
	struct json_writer w;
	int err;

	if (call->document.p && !is_json)
		return tally_fail(
		    msg, TALLY_EINVAL, "this operation takes words, not JSON");
	tally_buf_reset(&call->target);
	tally_buf_reset(&call->body);
	err = call_encode_route(call, &captured, msg);
	if (err)
		return err;
	json_init(&w, &call->body);
	if (is_json)
		json_object(&w, NULL);
	for (const struct call_value *v = call->values; v->arg && !err; v++) {
		err = v->text.err;
		if (err || !v->is_set || v == raw || v == captured)
			continue;
		if (is_json && !v->is_common)
			call_encode_member(&w, v);
		else
			tally_target_add(&call->target, v->arg->name,
			    tally_buf_bytes(&v->text));
	}
	tally_buf_u8(&call->target, 0);
	if (!err)
		err = call->target.err ? call->target.err : json_finish(&w);
	if (err)
		return tally_fail(msg, err, "cannot encode the arguments: %s",
		    tally_err_text(err));
	call_fill_request(call, raw, request);
	return 0;
}
