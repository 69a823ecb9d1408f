// SPDX-License-Identifier: Apache-2.0
/* Prints the operation table as JSON, for contrib/dev/api-docs and
 * for tests. */
#include <config.h>

#include <stdio.h>

#include "base/json_writer.h"
#include "wire/api/op.h"

static struct json_writer w;

static void put_string(const char *name, const char *value)
{
	json_str(&w, name, value ? value : "");
}

/* Append the names of the bits in mask; names[i] is that of bit i. */
static void put_bits(const char *member, unsigned mask, const char *names)
{
	struct tally_bytes rest = tally_bytes_str(names);

	json_array(&w, member);
	for (; rest.len; mask >>= 1) {
		struct tally_bytes name = tally_bytes_cut(&rest, ' ');

		if (mask & 1)
			json_text(&w, NULL, name);
	}
	json_end(&w);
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

	json_array(&w, member);
	for (size_t i = 0; i < schema->count; i++) {
		const struct op_arg *a = &schema->args[i];

		if (op && (!op_accepts(op, a) || op_arg_find(op->schema(),
						     tally_bytes_str(a->name))))
			continue;
		json_object(&w, NULL);
		json_u64(&w, "group", a->group);
		json_u64(&w, "min", a->min);
		json_u64(&w, "max", a->max);
		put_string("name", a->name);
		put_string("type", types[a->type]);
		put_string("help", a->help);
		put_string("aliases", a->aliases);
		put_string("choices", a->choices);
		json_bool(&w, "required", a->flags & ARG_REQUIRED);
		json_bool(&w, "positional", a->flags & ARG_POSITIONAL);
		json_bool(&w, "target", a->flags & ARG_TARGET);
		json_bool(&w, "body", a->flags & ARG_BODY);
		json_bool(&w, "empty_ok", op_arg_may_be_empty(a));
		json_bool(&w, "number_ok", a->flags & ARG_NUMBER_OK);
		if (a->schema)
			put_args("args", a->schema(), NULL);
		json_end(&w);
	}
	json_end(&w);
}

static void put_op(const struct op *op)
{
	static const char *const roles[] = {[OP_ADMIN] = "admin",
	    [OP_READWRITE] = "readwrite",
	    [OP_READONLY] = "readonly",
	    [OP_ANYONE] = "none"};

	json_object(&w, NULL);
	json_array(&w, "routes");
	for (size_t i = 0; i < OP_ROUTES_MAX && op->routes[i]; i++)
		json_str(&w, NULL, op->routes[i]);
	json_end(&w);
	put_string("name", op->name);
	put_string("section", op->section);
	put_string("role", roles[op->role]);
	put_string("ctl", op->ctl);
	put_string("help", op->help);
	put_string("details", op->details);
	put_string("result", op->result);
	put_bits("methods", op->methods, "GET POST PUT DELETE");
	json_bool(&w, "write", op->kind == OP_WRITE);
	json_bool(&w, "grows", op->flags & OP_GROWS);
	json_bool(&w, "tenant", op->flags & (OP_TENANT | OP_ANY_TENANT));
	json_bool(&w, "for_tenants", op_is_for_tenants(op));
	json_bool(&w, "raw_body", op->flags & OP_RAW_BODY);
	json_bool(&w, "streamed", op->flags & OP_STREAMED);
	json_bool(
	    &w, "long", op->kind == OP_WATCH || op->slow || op_is_transfer(op));
	json_bool(&w, "if_match", op->flags & OP_IF_MATCH);
	json_bool(&w, "if_absent", op->flags & OP_IF_ABSENT);
	json_bool(&w, "if_changed", op->flags & OP_IF_CHANGED);
	json_bool(&w, "range", op->flags & OP_RANGE);
	json_bool(&w, "backup_group", op->flags & OP_BACKUP_GROUP);
	json_bool(&w, "backup_key", op->flags & OP_BACKUP_KEY);
	put_args("args", op->schema(), NULL);
	put_args("common", op_common(), op);
	json_end(&w);
}

int main(void)
{
	struct tally_buf out;
	int failed;

	tally_buf_init(&out, SIZE_MAX);
	json_init(&w, &out);
	json_array(&w, NULL);
	for (size_t i = 0; i < op_count; i++) {
		if (i)
			json_newline(&w);
		put_op(&op_table[i]);
	}
	failed = json_finish_line(&w) ||
		 fwrite(out.p, 1, out.len, stdout) != out.len;
	tally_buf_fini(&out);
	return failed || fflush(stdout);
}
