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
    struct cli *c, unsigned i, struct tally_buf *in, struct tally_bytes *out)
{
	int status;

	*out = tally_bytes_str(c->args[i]);
	if (strcmp(c->args[i], "-") != 0)
		return CLI_DONE;
	if (in->limit)
		return cli_misuse(c, "-", "only one operand may be \"-\"");
	status = cli_read_stdin(c, in);
	*out = in->len ? tally_buf_bytes(in) : tally_bytes("", 0);
	return status;
}

static void values_route(
    const struct cli *c, const char *route, struct tally_buf *b)
{
	tally_buf_init(b, VALUES_TARGET_MAX);
	tally_buf_printf(
	    b, "/db/api/v1/%s%s", cli_space(c) ? "cache/" : "", route);
}

static void values_target(
    const struct cli *c, const char *route, struct tally_buf *b)
{
	values_route(c, route, b);
	tally_target_add(b, "key", tally_bytes_str(c->args[0]));
	if (c->given[CLI_TTL])
		tally_buf_printf(b, "&ttl=%" PRIu64, c->number[CLI_TTL]);
	tally_buf_u8(b, 0);
}

int cli_get(struct cli *c)
{
	bool raw = !c->given[CLI_JSON];
	struct tally_buf target;
	int status;

	values_target(c, "get", &target);
	status = cli_call(c, c->args[0],
	    &(struct tally_request){
		.method = "GET",
		.target = (const char *)target.p,
		.raw = raw,
		.is_read = true,
	    });
	tally_buf_fini(&target);
	if (status == CLI_DONE && !raw)
		return cli_print_answer(c);
	if (status == CLI_DONE && c->a.body.len) {
		(void)fwrite(c->a.body.p, 1, c->a.body.len, stdout);
		if (isatty(STDOUT_FILENO) &&
		    c->a.body.p[c->a.body.len - 1] != '\n')
			(void)putchar('\n');
	}
	return status;
}

/* A write whose body is the raw value. */
static int values_write(
    struct cli *c, const char *route, struct tally_bytes value)
{
	struct tally_buf target;
	int status;

	values_target(c, route, &target);
	status = cli_call(c, c->args[0],
	    &(struct tally_request){
		.method = "POST",
		.target = (const char *)target.p,
		.body = value,
		.type = values_octets,
	    });
	tally_buf_fini(&target);
	if (status == CLI_DONE && c->given[CLI_JSON])
		return cli_print_answer(c);
	return status;
}

static int values_store(struct cli *c, const char *route)
{
	struct tally_buf in = {0};
	struct tally_bytes value;
	int status = values_operand(c, 1, &in, &value);

	if (status == CLI_DONE)
		status = values_write(c, route, value);
	tally_buf_fini(&in);
	return status;
}

int cli_set(struct cli *c)
{
	return values_store(c, "set");
}

int cli_setnx(struct cli *c)
{
	return values_store(c, "setnx");
}

int cli_delete(struct cli *c)
{
	return values_write(c, "delete", tally_bytes(NULL, 0));
}

static int values_json(struct cli *c, const char *route, struct tally_buf *b)
{
	struct tally_buf target;
	int status;

	if (b->err)
		return cli_fail(c, c->args[0], b->err, tally_err_text(b->err));
	values_route(c, route, &target);
	tally_buf_u8(&target, 0);
	status = cli_call(c, c->args[0],
	    &(struct tally_request){
		.method = "POST",
		.target = (const char *)target.p,
		.body = tally_buf_bytes(b),
	    });
	tally_buf_fini(&target);
	return status;
}

/* cas and cad: KEY [OLD] [NEW]; OLD is not there with --revision. */
static int values_compare(struct cli *c, const char *route, bool swap)
{
	bool by_revision = c->given[CLI_REVISION];
	struct tally_bytes old = {0}, new = {0};
	struct tally_buf in = {0}, b;
	unsigned at = 1;
	int status = CLI_DONE;

	if (c->n_args != 1u + !by_revision + swap)
		return cli_usage(c);
	tally_buf_init(&b, VALUES_JSON_MAX);
	tally_buf_u8(&b, '{');
	tally_json_member(&b, "key", tally_bytes_str(c->args[0]));
	if (by_revision)
		tally_buf_printf(
		    &b, ",\"revision\":%" PRIu64, c->number[CLI_REVISION]);
	else
		status = values_operand(c, at++, &in, &old);
	if (status == CLI_DONE && !by_revision) {
		tally_buf_u8(&b, ',');
		tally_json_member(&b, "old_value", old);
	}
	if (status == CLI_DONE && swap)
		status = values_operand(c, at, &in, &new);
	if (status == CLI_DONE && swap) {
		tally_buf_u8(&b, ',');
		tally_json_member(&b, "new_value", new);
	}
	if (c->given[CLI_TTL])
		tally_buf_printf(&b, ",\"ttl\":%" PRIu64, c->number[CLI_TTL]);
	tally_buf_u8(&b, '}');
	if (status == CLI_DONE)
		status = values_json(c, route, &b);
	tally_buf_fini(&b);
	tally_buf_fini(&in);
	if (status == CLI_DONE && c->given[CLI_JSON])
		return cli_print_answer(c);
	return status;
}

int cli_cas(struct cli *c)
{
	return values_compare(c, "cas", true);
}

int cli_cad(struct cli *c)
{
	return values_compare(c, "cad", false);
}

int cli_bump(struct cli *c)
{
	const char *by = c->n_args > 1 ? c->args[1] : "1";
	const char *sign = *by == '-' ? "-" : "";
	struct tally_buf b;
	cJSON *json;
	uint64_t n;
	int status;

	if (!cli_to_number(by + (*by == '-' || *by == '+'), &n) ||
	    n > INT64_MAX)
		return cli_misuse(c, by, "this is no number");
	tally_buf_init(&b, VALUES_TARGET_MAX);
	tally_buf_u8(&b, '{');
	tally_json_member(&b, "key", tally_bytes_str(c->args[0]));
	tally_buf_printf(&b, ",\"value\":\"%s%" PRIu64 "\"}", sign, n);
	status = values_json(c, "bump", &b);
	tally_buf_fini(&b);
	if (status != CLI_DONE)
		return status;
	if (c->given[CLI_JSON])
		return cli_print_answer(c);
	json = cli_answer_json(c, &status);
	if (json) {
		char text[32];

		(void)printf(
		    "%s\n", cli_scalar(cJSON_GetObjectItem(json, "data"), text,
				sizeof(text)));
	}
	cJSON_Delete(json);
	return status;
}

int cli_txn(struct cli *c)
{
	bool from_stdin = c->n_args == 0 || strcmp(c->args[0], "-") == 0;
	struct tally_bytes body = {0};
	struct tally_buf in = {0};
	int status = CLI_DONE;

	if (from_stdin) {
		status = cli_read_stdin(c, &in);
		body = tally_buf_bytes(&in);
	} else {
		body = tally_bytes_str(c->args[0]);
	}
	if (status == CLI_DONE)
		status = cli_call(c, "txn",
		    &(struct tally_request){
			.method = "POST",
			.target = "/db/api/v1/txn",
			.body = body,
		    });
	tally_buf_fini(&in);
	return status == CLI_DONE ? cli_print_answer(c) : status;
}
