// SPDX-License-Identifier: Apache-2.0
/* Builds the targets of requests from the operation table. */
#include <config.h>

#include "fs/rpc/target.h"

#include <inttypes.h>
#include <string.h>

static const struct op *find_op(const char *name)
{
	const struct op *op = op_find(name);

	tally_assert(op);
	return op;
}

static bool takes_argument(const struct op *op, const char *name)
{
	const struct op_arg *common;

	if (op_arg_find(op->schema(), tally_bytes_str(name)))
		return true;
	common = op_arg_find(op_common(), tally_bytes_str(name));
	return common && op_accepts(op, common);
}

const char *remote_route(const char *op_name)
{
	return find_op(op_name)->routes[0];
}

void remote_target_init(
    struct remote_target *t, const char *op_name, const char *capture)
{
	const struct op *op = find_op(op_name);
	const char *route = op->routes[0];
	const char *capture_end = strchr(route, '}');

	tally_assert((capture != NULL) == (capture_end != NULL));
	*t = (struct remote_target){.op = op, .text = tally_buf(SIZE_MAX)};
	tally_buf_put(&t->text, route, strcspn(route, "{"));
	if (capture)
		tally_buf_printf(&t->text, "%s%s", capture, capture_end + 1);
}

void remote_target_fini(struct remote_target *t)
{
	tally_buf_fini(&t->text);
}

void remote_target_bytes(
    struct remote_target *t, const char *name, struct tally_bytes value)
{
	tally_assert(takes_argument(t->op, name));
	tally_target_add(&t->text, name, value);
}

void remote_target_text(
    struct remote_target *t, const char *name, const char *value)
{
	remote_target_bytes(t, name, tally_bytes_str(value));
}

void remote_target_u64(
    struct remote_target *t, const char *name, uint64_t value)
{
	remote_target_text(t, name, "");
	tally_buf_printf(&t->text, "%" PRIu64, value);
}

void remote_target_option(
    struct remote_target *t, const char *name, uint64_t value)
{
	if (value)
		remote_target_u64(t, name, value);
}

const char *remote_target_finish(struct remote_target *t)
{
	tally_buf_u8(&t->text, 0);
	/* Without memory, return a target that the client refuses to send. */
	return t->text.err ? "" : (const char *)t->text.p;
}

void remote_target_apply(struct remote_target *t, struct tally_request *request)
{
	request->method = op_method_name(t->op->methods);
	request->target = remote_target_finish(t);
	/* The client would add this argument to any other read. */
	if (request->is_read && !takes_argument(t->op, "consistency"))
		request->linearizable = true;
}
