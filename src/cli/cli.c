// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/cli.h"

#include <errno.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "wire/path.h"
#include "wire/text.h"

enum {
	CLI_STDIN_MAX = 64 << 20,
	CLI_REACH_MS = 2000,
	CLI_TIMEOUT_MAX_S = 86400,
};

int cli_status(int err)
{
	switch (err) {
	case 0:
		return CLI_DONE;
	case TALLY_ECONN:
	case TALLY_ENOQUORUM:
	case TALLY_EAGAIN:
	case TALLY_EBUSY:
		return CLI_UNREACHED;
	case TALLY_EUNKNOWN:
		return CLI_UNKNOWN;
	default:
		return CLI_REFUSED;
	}
}

/* What to do next, where the text cannot know it. */
static const char *cli_hint(const struct cli *c, int err, const char *text)
{
	if (err == TALLY_ECONN && !c->given[CLI_SOCKET] && !c->given[CLI_URL] &&
	    strncmp(text, "cannot connect", strlen("cannot connect")) == 0)
		return "; is tallyd running? -s says where its socket is";
	if (strstr(text, "consistency=local"))
		return " (--local)";
	return "";
}

int cli_fail(const struct cli *c, const char *what, int err, const char *text)
{
	const char *repeat = err == TALLY_EUNKNOWN ? c->id : NULL;
	struct tally_buf b;

	tally_buf_init(&b, 65536);
	if (c->given[CLI_JSON]) {
		tally_buf_u8(&b, '{');
		tally_json_member(&b, "error", tally_bytes_str(text));
		tally_buf_printf(&b, ",\"code\":\"%s\"", tally_err_name(err));
		if (repeat) {
			tally_buf_u8(&b, ',');
			tally_json_member(&b, "id", tally_bytes_str(repeat));
		}
		tally_buf_str(&b, "}\n");
	} else {
		tally_buf_printf(&b, "tally: %s%s%s%s", what ? what : "",
		    what ? ": " : "", text, cli_hint(c, err, text));
		if (repeat)
			tally_buf_printf(&b,
			    " (repeat it with --id %s: it is done once)",
			    repeat);
		tally_buf_u8(&b, '\n');
	}
	(void)fwrite(b.p, 1, b.len, stderr);
	tally_buf_fini(&b);
	return cli_status(err);
}

int cli_misuse(const struct cli *c, const char *what, const char *text)
{
	(void)cli_fail(c, what, TALLY_EINVAL, text);
	return CLI_USAGE;
}

const char *cli_space(const struct cli *c)
{
	if (strncmp(c->cmd->name, "blob ", strlen("blob ")) == 0)
		return "blobs";
	return strncmp(c->cmd->name, "cache ", strlen("cache ")) == 0 ? "cache"
								      : NULL;
}

int cli_usage(const struct cli *c)
{
	(void)fprintf(
	    stderr, "tally: usage: tally %s %s\n", c->cmd->name, c->cmd->args);
	return CLI_USAGE;
}

/* The idempotency key of this command's write; NULL: its route takes none. */
static const char *cli_id(struct cli *c)
{
	uint8_t random[16];

	if (!(c->cmd->opts & CLI_BIT(CLI_ID)))
		return NULL;
	if (c->given[CLI_ID])
		return c->given[CLI_ID];
	randombytes_buf(random, sizeof(random));
	return sodium_bin2hex(
	    c->id_made, sizeof(c->id_made), random, sizeof(random));
}

int cli_call(struct cli *c, const char *what, struct tally_request *call)
{
	int err;

	if (!call->is_read)
		call->idempotency = c->id = cli_id(c);
	cli_wait_begin(c);
	err = cli_do(c, call);
	return err ? cli_fail(c, what, err, c->a.error.text) : CLI_DONE;
}

int cli_print_answer(const struct cli *c)
{
	size_t len = c->a.body.len;

	if (len == 0)
		return CLI_DONE;
	(void)fwrite(c->a.body.p, 1, len, stdout);
	if (c->a.body.p[len - 1] != '\n')
		(void)putchar('\n');
	return CLI_DONE;
}

int cli_show(struct cli *c, const char *target,
    void (*print)(const struct cli *c, const cJSON *json))
{
	int status = cli_call(c, NULL,
	    &(struct tally_request){
		.method = "GET",
		.target = target,
		.is_read = true,
	    });
	cJSON *json;

	if (status != CLI_DONE)
		return status;
	if (c->given[CLI_JSON])
		return cli_print_answer(c);
	json = cli_answer_json(c, &status);
	if (json)
		print(c, json);
	cJSON_Delete(json);
	return status;
}

cJSON *cli_answer_json(const struct cli *c, int *out_status)
{
	cJSON *json =
	    cJSON_ParseWithLength((const char *)c->a.body.p, c->a.body.len);

	if (!json)
		*out_status =
		    cli_fail(c, NULL, TALLY_EIO, "the answer is no JSON");
	return json;
}

int cli_read_stdin(const struct cli *c, struct tally_buf *out)
{
	ssize_t n = 1;

	tally_buf_init(out, CLI_STDIN_MAX);
	while (n > 0 && !out->err) {
		uint8_t *p = tally_buf_room(out, 65536);

		if (!p)
			break;
		n = read(STDIN_FILENO, p, 65536);
		if (n > 0)
			out->len += (size_t)n;
	}
	if (n < 0)
		return cli_fail(
		    c, "standard input", TALLY_EIO, strerror(errno));
	if (out->err)
		return cli_fail(
		    c, "standard input", out->err, tally_err_text(out->err));
	return CLI_DONE;
}

/* Where the daemon is; NULL: what libtally finds. */
static const char *cli_source(struct cli *c, int *out_status)
{
	const char *socket = c->given[CLI_SOCKET], *url = c->given[CLI_URL];
	bool is_env = false;

	*out_status = CLI_DONE;
	if (socket && url) {
		*out_status =
		    cli_misuse(c, "-u", "give either -s or -u, not both");
		return NULL;
	}
	if (!socket && !url) {
		url = getenv("TALLY_URL");
		is_env = true;
	}
	if (url && *url && strncmp(url, "http", 4) != 0)
		*out_status = cli_misuse(c, is_env ? "TALLY_URL" : "-u",
		    "expected http://HOST:PORT or https://HOST:PORT");
	return url && *url ? url : socket;
}

/* Options and environment to an open client; 0 or the exit status. */
static int cli_open(struct cli *c)
{
	uint64_t *timeout_s = &c->number[CLI_TIMEOUT];
	struct tally_errmsg msg;
	const char *tenant = getenv("TALLY_TENANT");
	int status;
	struct tally_opts opts = {
	    .source = cli_source(c, &status),
	    .key_file =
		c->given[CLI_KEY] ? c->given[CLI_KEY] : getenv("TALLY_KEY"),
	    .linearizable = !c->given[CLI_LOCAL],
	    .connect_ms = CLI_REACH_MS,
	};

	if (status != CLI_DONE)
		return status;
	if (!c->given[CLI_TENANT] && tenant && *tenant)
		c->given[CLI_TENANT] = tenant;
	opts.tenant = c->given[CLI_TENANT];
	if (*timeout_s > CLI_TIMEOUT_MAX_S)
		*timeout_s = CLI_TIMEOUT_MAX_S;
	opts.deadline_ms = (unsigned)*timeout_s * 1000;
	if (*timeout_s && opts.deadline_ms < opts.connect_ms)
		opts.connect_ms = opts.deadline_ms;
	if (tally_open(&opts, &c->t, &msg))
		return cli_misuse(c, NULL, msg.text);
	return CLI_DONE;
}

int cli_run(struct cli *c)
{
	int status;

	if (c->given[CLI_VERSION] || c->given[CLI_HELP]) {
		if (c->given[CLI_VERSION])
			(void)puts("tally " PACKAGE_VERSION);
		else
			cli_print_help(stdout, c);
		status = CLI_DONE;
	} else {
		status = c->cmd->offline ? CLI_DONE : cli_open(c);
		if (status == CLI_DONE)
			status = c->cmd->run(c);
		tally_close(c->t);
		tally_response_fini(&c->a);
	}
	if (fflush(stdout) != 0 || ferror(stdout))
		return cli_fail(
		    c, "standard output", TALLY_EIO, strerror(errno));
	return status;
}
