// SPDX-License-Identifier: Apache-2.0
//
// Expands op_table.h into constant data and looks up operations in it.
#include <config.h>

#include "wire/api/op.h"

#include <string.h>

#include "wire/record/api_key.h"
#include "wire/record/chunk_patch.h"
#include "wire/replication/cmd.h"
#include "wire/record/lock.h"
#include "wire/replication/msg.h"
#include "wire/api/op_args.h"
#include "wire/path.h"

/* Each schema is a function, because that provides a scope in which ARG can
 * refer to the enclosing struct as `decoded`. */
#define ARG_AS(member, name_, type_, flags_, ...)                              \
	{.name = name_,                                                        \
	    .type = ARG_##type_,                                               \
	    .flags = flags_,                                                   \
	    .offset = offsetof(decoded, member),                               \
	    .has_offset = offsetof(decoded, has_##member),                     \
	    .help = __VA_ARGS__},
#define SCHEMA(name, ...)                                                      \
	static const struct op_schema *name##_schema(void)                     \
	{                                                                      \
		typedef struct name##_args decoded;                            \
		static const struct op_arg args[] = {__VA_ARGS__};             \
		static const struct op_schema schema = {                       \
		    args, sizeof(args) / sizeof(args[0]), sizeof(decoded)};    \
		return &schema;                                                \
	}
#define OP(name, args, ...) SCHEMA(name, args)
#define OP_NO_ARGS(name, ...)
#define OP_LIKE(name, base, ...)
#include "wire/api/op_table.h"

static const struct op_schema *empty_schema(void)
{
	static const struct op_schema schema;

	return &schema;
}

#define SCHEMA(name, args)
#define OP_LIKE(name_, base, ...)                                              \
	{.name = #name_,                                                       \
	    .section = SECTION,                                                \
	    .schema = base##_schema,                                           \
	    __VA_ARGS__},
#define OP(name, args, ...) OP_LIKE(name, name, __VA_ARGS__)
#define OP_NO_ARGS(name, ...) OP_LIKE(name, empty, __VA_ARGS__)
const struct op op_table[] = {
#include "wire/api/op_table.h"
};
const size_t op_count = sizeof(op_table) / sizeof(op_table[0]);

const struct op *op_find(const char *name)
{
	for (size_t i = 0; i < op_count; i++)
		if (strcmp(op_table[i].name, name) == 0)
			return &op_table[i];
	return NULL;
}

static bool route_matches(
    const char *route, struct tally_bytes path, struct op_capture *out)
{
	const char *open = strchrnul(route, '{'), *suffix;
	size_t start = (size_t)(open - route), end = start;

	if (!*open)
		return tally_bytes_eq(tally_bytes(route, start), path);
	if (path.len <= start || memcmp(route, path.p, start) != 0)
		return false;
	while (end < path.len && path.p[end] != '/')
		end++;
	suffix = strchrnul(open, '}') + 1;
	if (!tally_bytes_eq(tally_bytes_str(suffix),
		tally_bytes(path.p + end, path.len - end)))
		return false;
	out->name = tally_bytes(open + 1, (size_t)(suffix - open) - 2);
	out->value = tally_bytes(path.p + start, end - start);
	return true;
}

const struct op *op_route(
    struct tally_bytes path, unsigned methods, struct op_capture *out)
{
	memset(out, 0, sizeof(*out));
	for (const struct op *op = op_table; op < op_table + op_count; op++) {
		if (!(op->methods & methods))
			continue;
		for (size_t i = 0; i < OP_ROUTES_MAX && op->routes[i]; i++)
			if (route_matches(op->routes[i], path, out))
				return op;
	}
	return NULL;
}

const char *op_method_name(unsigned methods)
{
	if (methods & OP_GET)
		return "GET";
	if (methods & OP_POST)
		return "POST";
	return methods & OP_PUT ? "PUT" : "DELETE";
}

const struct op_schema *op_common(void)
{
	return common_schema();
}

bool op_accepts(const struct op *op, const struct op_arg *arg)
{
	unsigned flags = op->flags;

	if (op->barrier || op->methods & OP_GET)
		flags |= OP_READ_OPTIONS;
	if (op->kind == OP_WRITE)
		flags |= OP_IDEMPOTENCY;
	return flags & arg->needs;
}

const struct op_arg *op_arg_find(
    const struct op_schema *schema, struct tally_bytes name)
{
	for (size_t i = 0; i < schema->count; i++) {
		const struct op_arg *arg = &schema->args[i];

		if (tally_bytes_eq(tally_bytes_str(arg->name), name) ||
		    op_choice(arg->aliases, name) >= 0)
			return arg;
	}
	return NULL;
}

int op_choice(const char *choices, struct tally_bytes word)
{
	for (int i = 0; choices; i++) {
		size_t len = strcspn(choices, "|");

		if (tally_bytes_eq(tally_bytes(choices, len), word))
			return i;
		choices = choices[len] ? choices + len + 1 : NULL;
	}
	return -1;
}

struct tally_bytes op_choice_word(const char *choices, unsigned index)
{
	struct tally_bytes rest = tally_bytes_str(choices);

	while (index--)
		(void)tally_bytes_cut(&rest, '|');
	return tally_bytes_cut(&rest, '|');
}
