// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/cli.h"

#include <inttypes.h>
#include <string.h>
#include <unistd.h>

#include "wire/text.h"

enum { VALUES_TARGET_MAX = 8192, VALUES_JSON_MAX = 512 << 20 };

static const char values_octets[] = "application/octet-stream";

/* The operand's bytes; those of "-" come from standard input into in. */
static int values_operand(
    struct ctl *c, unsigned i, struct tally_buf *in, struct tally_bytes *out)
{
	int status;

	*out = tally_bytes_str(c->args[i]);
	if (strcmp(c->args[i], "-") != 0)
		return CTL_DONE;
	if (in->limit)
		return ctl_misuse(c, "-", "only one operand may be \"-\"");
	status = ctl_read_stdin(c, in);
	*out = in->len ? tally_buf_bytes(in) : tally_bytes("", 0);
	return status;
}

static void values_route(
    const struct ctl *c, const char *route, struct tally_buf *b)
{
	tally_buf_init(b, VALUES_TARGET_MAX);
	tally_buf_printf(
	    b, "/db/api/v1/%s%s", ctl_space(c) ? "cache/" : "", route);
}

static void values_target(
    const struct ctl *c, const char *route, struct tally_buf *b)
{
	values_route(c, route, b);
	tally_target_add(b, "key", tally_bytes_str(c->args[0]));
	if (c->given[CTL_TTL])
		tally_buf_printf(b, "&ttl=%" PRIu64, c->number[CTL_TTL]);
	tally_buf_u8(b, 0);
}

int ctl_get(struct ctl *c)
{
	bool raw = !c->given[CTL_JSON];
	struct tally_buf target;
	int status;

	values_target(c, "get", &target);
	status = ctl_call(c, c->args[0],
	    &(struct tally_call){
		.method = "GET",
		.target = (const char *)target.p,
		.raw = raw,
		.is_read = true,
	    });
	tally_buf_fini(&target);
	if (status == CTL_DONE && !raw)
		return ctl_print_answer(c);
	if (status == CTL_DONE && c->a.body.len) {
		(void)fwrite(c->a.body.p, 1, c->a.body.len, stdout);
		if (isatty(STDOUT_FILENO) &&
		    c->a.body.p[c->a.body.len - 1] != '\n')
			(void)putchar('\n');
	}
	return status;
}

/* A write whose body is the raw value. */
static int values_write(
    struct ctl *c, const char *route, struct tally_bytes value)
{
	struct tally_buf target;
	int status;

	values_target(c, route, &target);
	status = ctl_call(c, c->args[0],
	    &(struct tally_call){
		.method = "POST",
		.target = (const char *)target.p,
		.body = value,
		.type = values_octets,
	    });
	tally_buf_fini(&target);
	if (status == CTL_DONE && c->given[CTL_JSON])
		return ctl_print_answer(c);
	return status;
}

static int values_store(struct ctl *c, const char *route)
{
	struct tally_buf in = {0};
	struct tally_bytes value;
	int status = values_operand(c, 1, &in, &value);

	if (status == CTL_DONE)
		status = values_write(c, route, value);
	tally_buf_fini(&in);
	return status;
}

int ctl_set(struct ctl *c)
{
	return values_store(c, "set");
}

int ctl_setnx(struct ctl *c)
{
	return values_store(c, "setnx");
}

int ctl_delete(struct ctl *c)
{
	return values_write(c, "delete", tally_bytes(NULL, 0));
}

static int values_json(struct ctl *c, const char *route, struct tally_buf *b)
{
	struct tally_buf target;
	int status;

	if (b->err)
		return ctl_fail(c, c->args[0], b->err, tally_err_text(b->err));
	values_route(c, route, &target);
	tally_buf_u8(&target, 0);
	status = ctl_call(c, c->args[0],
	    &(struct tally_call){
		.method = "POST",
		.target = (const char *)target.p,
		.body = tally_buf_bytes(b),
	    });
	tally_buf_fini(&target);
	return status;
}

/* cas and cad: KEY [OLD] [NEW]; OLD is not there with --revision. */
static int values_compare(struct ctl *c, const char *route, bool swap)
{
	bool by_revision = c->given[CTL_REVISION];
	struct tally_bytes old = {0}, new = {0};
	struct tally_buf in = {0}, b;
	unsigned at = 1;
	int status = CTL_DONE;

	if (c->n_args != 1u + !by_revision + swap)
		return ctl_usage(c);
	tally_buf_init(&b, VALUES_JSON_MAX);
	tally_buf_u8(&b, '{');
	tally_json_member(&b, "key", tally_bytes_str(c->args[0]));
	if (by_revision)
		tally_buf_printf(
		    &b, ",\"revision\":%" PRIu64, c->number[CTL_REVISION]);
	else
		status = values_operand(c, at++, &in, &old);
	if (status == CTL_DONE && !by_revision) {
		tally_buf_u8(&b, ',');
		tally_json_member(&b, "old_value", old);
	}
	if (status == CTL_DONE && swap)
		status = values_operand(c, at, &in, &new);
	if (status == CTL_DONE && swap) {
		tally_buf_u8(&b, ',');
		tally_json_member(&b, "new_value", new);
	}
	if (c->given[CTL_TTL])
		tally_buf_printf(&b, ",\"ttl\":%" PRIu64, c->number[CTL_TTL]);
	tally_buf_u8(&b, '}');
	if (status == CTL_DONE)
		status = values_json(c, route, &b);
	tally_buf_fini(&b);
	tally_buf_fini(&in);
	if (status == CTL_DONE && c->given[CTL_JSON])
		return ctl_print_answer(c);
	return status;
}

int ctl_cas(struct ctl *c)
{
	return values_compare(c, "cas", true);
}

int ctl_cad(struct ctl *c)
{
	return values_compare(c, "cad", false);
}

int ctl_bump(struct ctl *c)
{
	const char *by = c->n_args > 1 ? c->args[1] : "1";
	const char *sign = *by == '-' ? "-" : "";
	struct tally_buf b;
	cJSON *json;
	uint64_t n;
	int status;

	if (!ctl_to_number(by + (*by == '-' || *by == '+'), &n) ||
	    n > INT64_MAX)
		return ctl_misuse(c, by, "this is no number");
	tally_buf_init(&b, VALUES_TARGET_MAX);
	tally_buf_u8(&b, '{');
	tally_json_member(&b, "key", tally_bytes_str(c->args[0]));
	tally_buf_printf(&b, ",\"value\":\"%s%" PRIu64 "\"}", sign, n);
	status = values_json(c, "bump", &b);
	tally_buf_fini(&b);
	if (status != CTL_DONE)
		return status;
	if (c->given[CTL_JSON])
		return ctl_print_answer(c);
	json = ctl_answer_json(c, &status);
	if (json) {
		char text[32];

		(void)printf(
		    "%s\n", ctl_scalar(cJSON_GetObjectItem(json, "data"), text,
				sizeof(text)));
	}
	cJSON_Delete(json);
	return status;
}

int ctl_txn(struct ctl *c)
{
	bool from_stdin = c->n_args == 0 || strcmp(c->args[0], "-") == 0;
	struct tally_bytes body = {0};
	struct tally_buf in = {0};
	int status = CTL_DONE;

	if (from_stdin) {
		status = ctl_read_stdin(c, &in);
		body = tally_buf_bytes(&in);
	} else {
		body = tally_bytes_str(c->args[0]);
	}
	if (status == CTL_DONE)
		status = ctl_call(c, "txn",
		    &(struct tally_call){
			.method = "POST",
			.target = "/db/api/v1/txn",
			.body = body,
		    });
	tally_buf_fini(&in);
	return status == CTL_DONE ? ctl_print_answer(c) : status;
}
