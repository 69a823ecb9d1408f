// SPDX-License-Identifier: Apache-2.0
/* Prints the operation table as JSON, for contrib/dev/api-docs and for tests.
 */
#include <config.h>

#include <inttypes.h>
#include <stdio.h>

#include "base/text.h"
#include "wire/op.h"

static struct tally_buf out;

static void put_string(const char *name, const char *value)
{
	tally_buf_str(&out, ",");
	tally_json_member(&out, name, tally_bytes_str(value ? value : ""));
}

/* Append the names of the bits in mask; names[i] is that of bit i. */
static void put_bits(const char *member, unsigned mask, const char *names)
{
	struct tally_bytes rest = tally_bytes_str(names);
	const char *comma = "";

	tally_buf_printf(&out, ",\"%s\":[", member);
	for (; rest.len; mask >>= 1) {
		struct tally_bytes name = tally_bytes_cut(&rest, ' ');

		if (mask & 1) {
			tally_buf_str(&out, comma);
			tally_json_string(&out, name);
			comma = ",";
		}
	}
	tally_buf_str(&out, "]");
}

static void put_flag(const char *name, bool value)
{
	tally_buf_printf(&out, ",\"%s\":%s", name, value ? "true" : "false");
}

/* With op, append only the common arguments that it accepts. */
static void put_args(
    const char *member, const struct op_schema *schema, const struct op *op)
{
	static const char *const types[] = {[ARG_TEXT] = "text",
	    [ARG_BYTES] = "bytes",
	    [ARG_PATH] = "path",
	    [ARG_VALUE] = "value",
	    [ARG_TENANT] = "tenant",
	    [ARG_U64] = "u64",
	    [ARG_I64] = "i64",
	    [ARG_OCTAL] = "octal",
	    [ARG_BOOL] = "bool",
	    [ARG_ENUM] = "enum",
	    [ARG_STRINGS] = "strings",
	    [ARG_JSON] = "json",
	    [ARG_OBJECT] = "object",
	    [ARG_LIST] = "list"};
	const char *comma = "";

	tally_buf_printf(&out, ",\"%s\":[", member);
	for (size_t i = 0; i < schema->count; i++) {
		const struct op_arg *a = &schema->args[i];

		if (op && (!op_accepts(op, a) || op_arg_find(op->schema(),
						     tally_bytes_str(a->name))))
			continue;
		tally_buf_printf(&out,
		    "%s{\"group\":%u,\"min\":%" PRIu64 ",\"max\":%" PRIu64,
		    comma, a->group, a->min, a->max);
		put_string("name", a->name);
		put_string("type", types[a->type]);
		put_string("help", a->help);
		put_string("aliases", a->aliases);
		put_string("choices", a->choices);
		put_flag("required", a->flags & ARG_REQUIRED);
		put_flag("target", a->flags & ARG_TARGET);
		put_flag("body", a->flags & ARG_BODY);
		put_flag("number_ok", a->flags & ARG_NUMBER_OK);
		if (a->schema)
			put_args("args", a->schema(), NULL);
		tally_buf_str(&out, "}");
		comma = ",";
	}
	tally_buf_str(&out, "]");
}

static void put_op(const struct op *op)
{
	static const char *const roles[] = {[OP_ADMIN] = "admin",
	    [OP_READWRITE] = "readwrite",
	    [OP_READONLY] = "readonly",
	    [OP_ANYONE] = "none"};

	tally_buf_str(&out, "{\"routes\":[");
	for (size_t i = 0; i < OP_ROUTES_MAX && op->routes[i]; i++)
		tally_buf_printf(&out, "%s\"%s\"", i ? "," : "", op->routes[i]);
	tally_buf_str(&out, "]");
	put_string("name", op->name);
	put_string("section", op->section);
	put_string("role", roles[op->role]);
	put_string("help", op->help);
	put_string("details", op->details);
	put_string("result", op->result);
	put_bits("methods", op->methods, "GET POST PUT DELETE");
	put_flag("write", op->kind == OP_WRITE);
	put_flag("grows", op->flags & OP_GROWS);
	put_flag("tenant", op->flags & (OP_TENANT | OP_ANY_TENANT));
	put_flag("for_tenants", op_is_for_tenants(op));
	put_flag("raw_body", op->flags & OP_RAW_BODY);
	put_flag("streamed", op->flags & OP_STREAMED);
	put_flag("if_match", op->flags & OP_IF_MATCH);
	put_flag("if_absent", op->flags & OP_IF_ABSENT);
	put_flag("if_changed", op->flags & OP_IF_CHANGED);
	put_flag("range", op->flags & OP_RANGE);
	put_flag("backup_group", op->flags & OP_BACKUP_GROUP);
	put_args("args", op->schema(), NULL);
	put_args("common", op_common(), op);
	tally_buf_str(&out, "}");
}

int main(void)
{
	int failed;

	tally_buf_init(&out, SIZE_MAX);
	for (size_t i = 0; i < op_count; i++) {
		tally_buf_str(&out, i ? ",\n" : "[");
		put_op(&op_table[i]);
	}
	tally_buf_str(&out, "]\n");
	failed = out.err || fwrite(out.p, 1, out.len, stdout) != out.len;
	tally_buf_fini(&out);
	return failed || fflush(stdout);
}
