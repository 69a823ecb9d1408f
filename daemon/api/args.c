// SPDX-License-Identifier: Apache-2.0
/* Schema-driven decoding of query parameters and JSON bodies. */
#include <config.h>

#include "daemon/api/args.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "base/duration.h"
#include "base/text.h"
#include "daemon/http/http.h"
#include "fsm/tenant/tenant.h"
#include "wire/api/json.h"

enum {
	BYTES_DEFAULT_MAX = 512, /* of an ARG_BYTES without a bound */
	NAME_SHOWN_MAX = 64,     /* of an unknown name in a message */
};

struct decoder {
	const struct args_input *in;
	struct arena *arena;
	struct args *out;
	struct tally_errmsg *msg;
	struct tally_buf scratch;
};

/* A struct that is being filled. */
struct object {
	const struct op_schema *schema;
	void *base;
	bool is_top; /* it also accepts the common arguments */
};

/* An argument and the struct that receives it. */
struct slot {
	const struct op_arg *arg;
	void *base;
};

bool args_parse_u64(struct tally_bytes text, unsigned base, uint64_t *out)
{
	*out = 0;
	for (size_t i = 0; i < text.len; i++) {
		const unsigned digit = text.p[i] - (unsigned)'0';

		if (digit >= base || *out > (UINT64_MAX - digit) / base)
			return false;
		*out = *out * base + digit;
	}
	return text.len > 0;
}

bool args_parse_i64(struct tally_bytes text, int64_t *out)
{
	const bool is_negative = text.len && *text.p == '-';
	uint64_t n;

	if (is_negative || (text.len && *text.p == '+'))
		text = tally_bytes(text.p + 1, text.len - 1);
	if (!args_parse_u64(text, 10, &n) ||
	    n > (uint64_t)INT64_MAX + is_negative)
		return false;
	*out = (int64_t)(is_negative ? 0 - n : n);
	return true;
}

int args_check_tenant(struct tally_bytes name)
{
	return tenant_is_internal(name) ? TALLY_EINVAL
					: tally_path_check_tenant(name);
}

bool args_has_parent_component(struct tally_bytes path)
{
	while (path.len)
		if (tally_bytes_eq(
			tally_bytes_cut(&path, '/'), tally_bytes_str("..")))
			return true;
	return false;
}

static void *slot_value(struct slot s)
{
	return (char *)s.base + s.arg->offset;
}

static bool *slot_has(struct slot s)
{
	return (bool *)s.base + s.arg->has_offset;
}

static int must_be(struct decoder *d, struct slot s, const char *what)
{
	return tally_fail(
	    d->msg, TALLY_EINVAL, "\"%s\" must be %s", s.arg->name, what);
}

/* Like must_be, for a value that was decoded but is not acceptable. */
static int refuse_value(struct decoder *d, struct slot s, const char *what)
{
	d->out->has_bad_value = true;
	return must_be(d, s, what);
}

static int refuse_empty(struct decoder *d, struct slot s)
{
	const struct op_arg *arg = s.arg;
	const char *advice = "give a value, or omit it";

	if (arg->flags & ARG_ROOT_OK)
		advice = "write \"/\" for the root";
	else if (arg->flags & ARG_REQUIRED)
		advice = "give a value";
	else if (arg->flags & ARG_PREFIX)
		advice = "omit it to select everything";
	d->out->has_bad_value = true;
	return tally_fail(
	    d->msg, TALLY_EINVAL, "\"%s\" is empty; %s", arg->name, advice);
}

/* --- Scalars, from their text */

static int check_bounds(
    struct decoder *d, struct slot s, uint64_t n, const char *unit)
{
	const bool is_low = n < s.arg->min;

	if (!is_low && (!s.arg->max || n <= s.arg->max))
		return 0;
	d->out->has_bad_value = true;
	return tally_fail(d->msg, TALLY_EINVAL,
	    "\"%s\" must %s at %s %" PRIu64 "%s", s.arg->name,
	    *unit ? "have" : "be", is_low ? "least" : "most",
	    is_low ? s.arg->min : s.arg->max, unit);
}

static int check_string(struct decoder *d, struct slot s, struct tally_bytes v)
{
	const struct op_arg *arg = s.arg;

	/* For an empty target, see check_empty_target. */
	if (!v.len && !op_arg_may_be_empty(arg) && !(arg->flags & ARG_TARGET))
		return refuse_empty(d, s);
	if (arg->type == ARG_VALUE && v.len > d->in->value_max)
		return tally_fail(d->msg, TALLY_ETOOBIG,
		    "value too large: \"%s\" has %zu bytes, and max_value_size is %zu; store it as a blob",
		    arg->name, v.len, d->in->value_max);
	if (arg->type == ARG_BYTES && !arg->max && !(arg->flags & ARG_BODY) &&
	    v.len > BYTES_DEFAULT_MAX)
		return tally_fail(d->msg, TALLY_ENAMETOOLONG,
		    "\"%s\" is too long", arg->name);
	if (arg->type == ARG_TENANT && args_check_tenant(v))
		return refuse_value(d, s,
		    "a tenant name of up to 64 letters, digits, '.', '_' and '-' that is not reserved and does not begin with '.'");
	if ((arg->type == ARG_TEXT || arg->type == ARG_STRINGS) &&
	    !tally_json_can(v))
		return refuse_value(d, s, "UTF-8 text");
	return check_bounds(d, s, v.len, " bytes");
}

static int set_number(struct decoder *d, struct slot s, struct tally_bytes text)
{
	uint64_t n;

	if (s.arg->type == ARG_I64)
		return args_parse_i64(text, slot_value(s))
			   ? 0
			   : must_be(d, s, "a signed 64-bit integer");
	if (s.arg->type == ARG_OCTAL) {
		if (!args_parse_u64(text, 8, &n) || n > 07777)
			return must_be(d, s, "an octal mode such as \"0644\"");
		*(uint32_t *)slot_value(s) = (uint32_t)n;
		return 0;
	}
	if (s.arg->flags & ARG_SECONDS) {
		if (!tally_duration_parse(
			text, TALLY_DURATION_S, slot_value(s)))
			return must_be(d, s,
			    "a non-negative number of seconds, or a duration such as \"15m\" or \"30d\"");
	} else if (!args_parse_u64(text, 10, slot_value(s))) {
		return must_be(d, s, "a non-negative 64-bit integer");
	}
	return check_bounds(d, s, *(uint64_t *)slot_value(s), "");
}

/* Store a scalar. text must live as long as the request. */
static int set_text(struct decoder *d, struct slot s, struct tally_bytes text)
{
	int choice;

	switch (s.arg->type) {
	case ARG_U64:
	case ARG_I64:
	case ARG_OCTAL:
		return set_number(d, s, text);
	case ARG_BOOL:
		choice = op_choice("false|true|0|1", text);
		*(bool *)slot_value(s) = choice % 2;
		return choice < 0 ? must_be(d, s, "true or false") : 0;
	case ARG_ENUM:
		choice = op_choice(s.arg->choices, text);
		*(unsigned *)slot_value(s) = (unsigned)choice;
		return choice < 0 ? must_be(d, s, s.arg->choices) : 0;
	case ARG_TEXT:
	case ARG_STRINGS:
		*(const char **)slot_value(s) = (const char *)text.p;
		return check_string(d, s, text);
	case ARG_BYTES:
	case ARG_PATH:
	case ARG_VALUE:
	case ARG_TENANT:
	case ARG_JSON:
		*(struct tally_bytes *)slot_value(s) = text;
		return check_string(d, s, text);
	case ARG_OBJECT:
	case ARG_LIST:
		break;
	}
	return must_be(d, s, "sent in a JSON body");
}

/* Store the contents of the scratch buffer. */
static int set_scratch(struct decoder *d, struct slot s)
{
	if (d->scratch.err)
		return d->scratch.err;
	return set_text(
	    d, s, arena_copy(d->arena, tally_buf_bytes(&d->scratch)));
}

/* --- Names */

static struct slot slot_find(
    struct decoder *d, const struct object *o, struct tally_bytes name)
{
	const struct op_arg *arg = op_arg_find(o->schema, name);

	if (arg || !o->is_top)
		return (struct slot){arg, o->base};
	arg = op_arg_find(op_common(), name);
	return (struct slot){
	    arg && op_accepts(d->in->op, arg) ? arg : NULL, &d->out->common};
}

/* Mark an argument as given. s.arg is NULL if name is unknown. */
static int slot_claim(struct decoder *d, const struct object *o, struct slot s,
    struct tally_bytes name)
{
	char known[256] = "";
	size_t len = 0;

	if (s.arg && *slot_has(s))
		return tally_fail(d->msg, TALLY_EINVAL,
		    "argument \"%s\" is given more than once", s.arg->name);
	if (s.arg) {
		*slot_has(s) = true;
		return 0;
	}
	for (size_t i = 0; i < o->schema->count && len < sizeof(known); i++)
		len += (size_t)snprintf(known + len, sizeof(known) - len,
		    "%s%s", i ? ", " : "; expected ", o->schema->args[i].name);
	return tally_fail(d->msg, TALLY_EINVAL, "unknown argument \"%.*s\"%s",
	    (int)MIN(name.len, NAME_SHOWN_MAX), (const char *)name.p, known);
}

/* --- Checks of a complete object */

/* With `at`, an empty or missing target denotes that inode. */
static bool is_relative(const struct decoder *d, const struct op_arg *arg)
{
	return arg->flags & ARG_TARGET && d->out->common.at;
}

static bool is_empty_target(struct slot s)
{
	return s.arg->flags & ARG_TARGET &&
	       !((const struct tally_bytes *)slot_value(s))->len;
}

static int check_empty_target(struct decoder *d, struct slot s)
{
	if (is_relative(d, s.arg))
		return 0;
	if (d->in->has_empty_root && s.arg->flags & (ARG_ROOT_OK | ARG_PREFIX))
		return 0;
	return refuse_empty(d, s);
}

static int refuse_long_path(struct decoder *d, struct slot s)
{
	return tally_fail(d->msg, TALLY_ENAMETOOLONG,
	    "path too long: \"%s\" may have %d bytes, and %d in each component",
	    s.arg->name, TALLY_PATH_MAX, TALLY_NAME_MAX);
}

static int check_path(struct decoder *d, struct slot s)
{
	struct tally_bytes *path = slot_value(s);
	int err;

	if (s.arg->flags & ARG_ROOT_OK &&
	    tally_bytes_eq(*path, tally_bytes_str("/")))
		*path = tally_bytes_str("");
	if (!path->len)
		return 0;
	err = tally_path_check(*path);
	if (err && args_has_parent_component(*path))
		d->out->has_traversal = true;
	if (err == TALLY_ENAMETOOLONG)
		return refuse_long_path(d, s);
	if (err && *path->p == '/')
		return refuse_value(d, s,
		    "a relative path: in JSON, write \"a\" for /keys/a; "
		    "the cache and blobs have their own routes and control files, such as ctl/cache/cas");
	if (err)
		return refuse_value(d, s,
		    "a relative path without empty, \".\" or \"..\" components");
	return 0;
}

/* Like tally_path_check, for the first bytes of a path. */
static int check_path_beginning(struct tally_bytes prefix)
{
	size_t name_start;

	/* A listing drops a final "*", so it does not add to the length. */
	if (prefix.len && prefix.p[prefix.len - 1] == '*')
		prefix.len--;
	name_start = prefix.len;
	while (name_start && prefix.p[name_start - 1] != '/')
		name_start--;
	/* "", "." and ".." are not names, but a name can begin with them. */
	if (!tally_bytes_starts(tally_bytes_str(".."),
		tally_bytes(prefix.p + name_start, prefix.len - name_start)))
		return tally_path_check(prefix);
	if (!name_start)
		return 0;
	return tally_path_check(tally_bytes(prefix.p, name_start - 1));
}

static int check_prefix(struct decoder *d, struct slot s)
{
	const struct tally_bytes *prefix = slot_value(s);
	const int err = check_path_beginning(*prefix);

	if (!err)
		return 0;
	if (args_has_parent_component(*prefix))
		d->out->has_traversal = true;
	if (err == TALLY_ENAMETOOLONG)
		return refuse_long_path(d, s);
	return refuse_value(d, s,
	    "the beginning of a relative path without empty, \".\" or \"..\" components, "
	    "such as \"app/\" for /keys/app/");
}

/* Return another given member of the argument's group, or NULL. */
static const struct op_arg *find_alternative(
    const struct object *o, const struct op_arg *arg)
{
	for (size_t i = 0; arg->group && i < o->schema->count; i++) {
		const struct slot other = {&o->schema->args[i], o->base};

		if (other.arg != arg && other.arg->group == arg->group &&
		    *slot_has(other))
			return other.arg;
	}
	return NULL;
}

static int report_missing(
    struct decoder *d, const struct object *o, const struct op_arg *arg)
{
	char others[128] = "";
	size_t len = 0;

	for (const struct op_arg *a = arg + 1;
	     arg->group && a < o->schema->args + o->schema->count; a++)
		if (a->group == arg->group && len < sizeof(others))
			len += (size_t)snprintf(others + len,
			    sizeof(others) - len, " or \"%s\"", a->name);
	return tally_fail(d->msg, TALLY_EINVAL, "argument \"%s\"%s is missing",
	    arg->name, others);
}

static int check_object(struct decoder *d, const struct object *o)
{
	int err = 0;

	for (size_t i = 0; !err && i < o->schema->count; i++) {
		const struct slot s = {&o->schema->args[i], o->base};
		const struct op_arg *alternative = find_alternative(o, s.arg);

		if (*slot_has(s) && alternative)
			err = tally_fail(d->msg, TALLY_EINVAL,
			    "arguments \"%s\" and \"%s\" conflict; give only one",
			    s.arg->name, alternative->name);
		else if (*slot_has(s) && is_empty_target(s))
			err = check_empty_target(d, s);
		else if (*slot_has(s) && s.arg->type == ARG_PATH)
			err = check_path(d, s);
		else if (*slot_has(s) && s.arg->flags & ARG_PREFIX)
			err = check_prefix(d, s);
		else if (!*slot_has(s) && !alternative &&
			 s.arg->flags & ARG_REQUIRED && !is_relative(d, s.arg))
			err = report_missing(d, o, s.arg);
	}
	return err;
}

/* --- JSON. All values below have been validated by tally_json_next. */

static int decode_members(
    struct decoder *d, const struct object *o, struct tally_bytes json);

static int decode_nested(
    struct decoder *d, struct slot s, void *base, struct tally_bytes json)
{
	const struct object o = {s.arg->schema(), base, false};
	int err = *json.p == '{' ? decode_members(d, &o, json)
				 : tally_fail(d->msg, TALLY_EINVAL,
				       "a JSON object is required");

	return err ? err : check_object(d, &o);
}

static int decode_list(
    struct decoder *d, struct slot s, struct tally_bytes json)
{
	const size_t size = s.arg->schema()->size;
	struct tally_json_iter it = {.rest = json};
	struct op_list *list = slot_value(s);
	char *items;
	int err;

	if (*json.p != '[')
		return must_be(d, s, "an array");
	while (tally_json_next(&it))
		list->count++;
	err = check_bounds(d, s, list->count, " elements");
	if (err)
		return err;
	list->items = items = arena_alloc(d->arena, list->count * size);
	it = (struct tally_json_iter){.rest = json};
	for (size_t i = 0; !err && tally_json_next(&it); i++) {
		err = decode_nested(d, s, items + i * size, it.value);
		if (err)
			tally_fail_prefix(
			    d->msg, "%s, element %zu", s.arg->name, i + 1);
	}
	return err;
}

static int append_string(
    struct decoder *d, struct slot s, struct tally_bytes json)
{
	if (*json.p != '"')
		return must_be(d, s, "a string");
	if (!tally_json_unquote(json, &d->scratch))
		return tally_fail(d->msg, TALLY_EINVAL,
		    "\"%s\" contains \\u0000 or an unpaired surrogate; "
		    "send binary data raw or as \"%s_base64\"",
		    s.arg->name, s.arg->name);
	return 0;
}

static int decode_strings(
    struct decoder *d, struct slot s, struct tally_bytes json)
{
	struct tally_json_iter it = {.rest = json};
	int err = 0;

	while (!err && tally_json_next(&it)) {
		tally_buf_str(&d->scratch, d->scratch.len ? "," : "");
		err = tally_bytes_eq(it.value, tally_bytes_str("\"\""))
			  ? refuse_value(d, s, "a list of nonempty strings")
			  : append_string(d, s, it.value);
	}
	return err ? err : set_scratch(d, s);
}

/* Report whether a JSON value other than a string is acceptable as text. */
static bool accepts_literal(const struct op_arg *arg, struct tally_bytes json)
{
	if (arg->type == ARG_BOOL)
		return *json.p == 't' || *json.p == 'f';
	if (arg->flags & ARG_NUMBER_OK)
		return *json.p == '-' || (*json.p >= '0' && *json.p <= '9');
	return arg->type == ARG_U64 || arg->type == ARG_I64;
}

static int decode_value(
    struct decoder *d, struct slot s, struct tally_bytes json)
{
	void *base;
	int err = 0;

	tally_buf_reset(&d->scratch);
	if (s.arg->type == ARG_LIST)
		return decode_list(d, s, json);
	if (s.arg->type == ARG_STRINGS && *json.p == '[')
		return decode_strings(d, s, json);
	if (s.arg->type == ARG_OBJECT) {
		base = arena_alloc(d->arena, s.arg->schema()->size);
		*(const void **)slot_value(s) = base;
		err = decode_nested(d, s, base, json);
		if (err)
			tally_fail_prefix(d->msg, "%s", s.arg->name);
		return err;
	}
	if (s.arg->type == ARG_JSON)
		(void)tally_json_take(&json, &d->scratch);
	else if (*json.p != '"' && accepts_literal(s.arg, json))
		tally_buf_put(&d->scratch, json.p, json.len);
	else if (s.arg->type == ARG_BOOL)
		err = must_be(d, s, "true or false");
	else
		err = append_string(d, s, json);
	return err ? err : set_scratch(d, s);
}

static int decode_base64(
    struct decoder *d, struct slot s, struct tally_bytes json)
{
	struct tally_bytes text;
	int err;

	tally_buf_reset(&d->scratch);
	err = append_string(d, s, json);
	if (err || d->scratch.err)
		return err ? err : d->scratch.err;
	text = arena_copy(d->arena, tally_buf_bytes(&d->scratch));
	tally_buf_reset(&d->scratch);
	if (tally_base64_decode(text, &d->scratch) == TALLY_EINVAL)
		return tally_fail(d->msg, TALLY_EINVAL,
		    "\"%s_base64\" is not valid base64", s.arg->name);
	return set_scratch(d, s);
}

/* Find the argument that a name of the form NAME_base64 refers to. */
static struct slot slot_find_base64(
    struct decoder *d, const struct object *o, struct tally_bytes name)
{
	static const char suffix[] = "_base64";
	const size_t len = sizeof(suffix) - 1;
	struct slot s = {0};

	if (name.len > len && !memcmp(name.p + name.len - len, suffix, len))
		s = slot_find(d, o, tally_bytes(name.p, name.len - len));
	if (s.arg && s.arg->type != ARG_BYTES && s.arg->type != ARG_PATH &&
	    s.arg->type != ARG_VALUE)
		s.arg = NULL;
	return s;
}

static int decode_members(
    struct decoder *d, const struct object *o, struct tally_bytes json)
{
	struct tally_json_iter it = {.rest = json};
	int err = 0;

	while (!err && tally_json_next(&it)) {
		struct tally_bytes name = it.name;
		struct slot s;
		bool is_base64;

		if (!name.p)
			break; /* an array */
		tally_buf_reset(&d->scratch);
		if (tally_json_unquote(name, &d->scratch) && d->scratch.len)
			name = tally_buf_bytes(&d->scratch);
		s = slot_find(d, o, name);
		is_base64 = !s.arg;
		if (is_base64)
			s = slot_find_base64(d, o, name);
		err = slot_claim(d, o, s, name);
		if (!err)
			err = is_base64 ? decode_base64(d, s, it.value)
					: decode_value(d, s, it.value);
	}
	if (!err && !(it.is_complete && it.is_object))
		err = tally_fail(
		    d->msg, TALLY_EINVAL, "the body is not one JSON object");
	return err;
}

/* --- The parts of a request */

static int decode_parameter(struct decoder *d, const struct object *o,
    struct tally_bytes name, struct tally_bytes escaped,
    int (*unescape)(struct tally_bytes, struct tally_buf *))
{
	const struct slot s = slot_find(d, o, name);
	int err = slot_claim(d, o, s, name);

	if (err)
		return err;
	tally_buf_reset(&d->scratch);
	if (unescape(escaped, &d->scratch) == TALLY_EINVAL)
		return must_be(d, s, "correctly percent-encoded");
	return set_scratch(d, s);
}

static int decode_query(struct decoder *d, const struct object *o)
{
	struct tally_bytes query = d->in->query;
	int err = 0;

	while (!err && query.len) {
		struct tally_bytes value = tally_bytes_cut(&query, '&');

		if (value.len) {
			struct tally_bytes name = tally_bytes_cut(&value, '=');

			err = decode_parameter(
			    d, o, name, value, http_unescape_query);
		}
	}
	return err;
}

static const struct op_arg *find_flagged(
    const struct op_schema *schema, unsigned flag)
{
	for (size_t i = 0; i < schema->count; i++)
		if (schema->args[i].flags & flag)
			return &schema->args[i];
	return NULL;
}

static int decode_body(struct decoder *d, const struct object *o)
{
	const struct slot s = {find_flagged(o->schema, ARG_BODY), o->base};
	const struct tally_bytes body = d->in->body;
	int err;

	if (s.arg && (d->in->is_raw || d->in->op->flags & OP_RAW_BODY)) {
		if (!body.len && *slot_has(s))
			return 0;
		err = slot_claim(d, o, s, body);
		return err ? err : set_text(d, s, body);
	}
	if (!body.len)
		return 0;
	if (d->in->is_raw)
		return tally_fail(d->msg, TALLY_EINVAL,
		    "%s takes a JSON body, not application/octet-stream",
		    d->in->op->name);
	if (!tally_utf8_valid(body))
		return tally_fail(d->msg, TALLY_EINVAL,
		    "the JSON body is not valid UTF-8; "
		    "send binary data raw (application/octet-stream) or as NAME_base64");
	return decode_members(d, o, body);
}

int args_decode(const struct args_input *in, struct arena *arena,
    struct args *out, struct tally_errmsg *msg)
{
	struct decoder d = {.in = in, .arena = arena, .out = out, .msg = msg};
	const struct op_schema *schema = in->op->schema();
	const struct object o = {
	    schema, arena_alloc(arena, schema->size), true};
	int err = 0;

	tally_buf_init(&d.scratch, SIZE_MAX); /* no larger than the input */
	out->own = o.base;
	out->target = find_flagged(schema, ARG_TARGET);
	if (in->capture.name.len)
		err = decode_parameter(
		    &d, &o, in->capture.name, in->capture.value, http_unescape);
	if (!err)
		err = decode_query(&d, &o);
	if (!err)
		err = decode_body(&d, &o);
	if (!err)
		err = check_object(&d, &o);
	tally_buf_fini(&d.scratch);
	out->path = tally_bytes_str("");
	if (!err && out->target) {
		const struct slot s = {out->target, o.base};

		out->has_path = *slot_has(s);
		if (out->has_path)
			out->path = *(struct tally_bytes *)slot_value(s);
	}
	return err;
}
