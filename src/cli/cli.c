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
	CTL_STDIN_MAX = 64 << 20,
	CTL_REACH_MS = 2000,
	CTL_TIMEOUT_MAX_S = 86400,
};

int ctl_status(int err)
{
	switch (err) {
	case 0:
		return CTL_DONE;
	case TALLY_ECONN:
	case TALLY_ENOQUORUM:
	case TALLY_EAGAIN:
	case TALLY_EBUSY:
		return CTL_UNREACHED;
	case TALLY_EUNKNOWN:
		return CTL_UNKNOWN;
	default:
		return CTL_REFUSED;
	}
}

/* What to do next, where the text cannot know it. */
static const char *ctl_hint(const struct ctl *c, int err, const char *text)
{
	if (err == TALLY_ECONN && !c->given[CTL_SOCKET] && !c->given[CTL_URL] &&
	    strncmp(text, "cannot connect", strlen("cannot connect")) == 0)
		return "; is tallyd running? -s says where its socket is";
	if (strstr(text, "consistency=local"))
		return " (--local)";
	return "";
}

int ctl_fail(const struct ctl *c, const char *what, int err, const char *text)
{
	const char *repeat = err == TALLY_EUNKNOWN ? c->id : NULL;
	struct tally_buf b;

	tally_buf_init(&b, 65536);
	if (c->given[CTL_JSON]) {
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
		    what ? ": " : "", text, ctl_hint(c, err, text));
		if (repeat)
			tally_buf_printf(&b,
			    " (repeat it with --id %s: it is done once)",
			    repeat);
		tally_buf_u8(&b, '\n');
	}
	(void)fwrite(b.p, 1, b.len, stderr);
	tally_buf_fini(&b);
	return ctl_status(err);
}

int ctl_misuse(const struct ctl *c, const char *what, const char *text)
{
	(void)ctl_fail(c, what, TALLY_EINVAL, text);
	return CTL_USAGE;
}

const char *ctl_space(const struct ctl *c)
{
	if (strncmp(c->cmd->name, "blob ", strlen("blob ")) == 0)
		return "blobs";
	return strncmp(c->cmd->name, "cache ", strlen("cache ")) == 0 ? "cache"
								      : NULL;
}

int ctl_usage(const struct ctl *c)
{
	(void)fprintf(
	    stderr, "tally: usage: tally %s %s\n", c->cmd->name, c->cmd->args);
	return CTL_USAGE;
}

/* The idempotency key of this command's write; NULL: its route takes none. */
static const char *ctl_id(struct ctl *c)
{
	uint8_t random[16];

	if (!(c->cmd->opts & CTL_BIT(CTL_ID)))
		return NULL;
	if (c->given[CTL_ID])
		return c->given[CTL_ID];
	randombytes_buf(random, sizeof(random));
	return sodium_bin2hex(
	    c->id_made, sizeof(c->id_made), random, sizeof(random));
}

int ctl_call(struct ctl *c, const char *what, struct tally_call *call)
{
	int err;

	if (!call->is_read)
		call->idempotency = c->id = ctl_id(c);
	ctl_wait_begin(c);
	err = ctl_do(c, call);
	return err ? ctl_fail(c, what, err, c->a.error.text) : CTL_DONE;
}

int ctl_print_answer(const struct ctl *c)
{
	size_t len = c->a.body.len;

	if (len == 0)
		return CTL_DONE;
	(void)fwrite(c->a.body.p, 1, len, stdout);
	if (c->a.body.p[len - 1] != '\n')
		(void)putchar('\n');
	return CTL_DONE;
}

int ctl_show(struct ctl *c, const char *target,
    void (*print)(const struct ctl *c, const cJSON *json))
{
	int status = ctl_call(c, NULL,
	    &(struct tally_call){
		.method = "GET",
		.target = target,
		.is_read = true,
	    });
	cJSON *json;

	if (status != CTL_DONE)
		return status;
	if (c->given[CTL_JSON])
		return ctl_print_answer(c);
	json = ctl_answer_json(c, &status);
	if (json)
		print(c, json);
	cJSON_Delete(json);
	return status;
}

cJSON *ctl_answer_json(const struct ctl *c, int *out_status)
{
	cJSON *json =
	    cJSON_ParseWithLength((const char *)c->a.body.p, c->a.body.len);

	if (!json)
		*out_status =
		    ctl_fail(c, NULL, TALLY_EIO, "the answer is no JSON");
	return json;
}

int ctl_read_stdin(const struct ctl *c, struct tally_buf *out)
{
	ssize_t n = 1;

	tally_buf_init(out, CTL_STDIN_MAX);
	while (n > 0 && !out->err) {
		uint8_t *p = tally_buf_room(out, 65536);

		if (!p)
			break;
		n = read(STDIN_FILENO, p, 65536);
		if (n > 0)
			out->len += (size_t)n;
	}
	if (n < 0)
		return ctl_fail(
		    c, "standard input", TALLY_EIO, strerror(errno));
	if (out->err)
		return ctl_fail(
		    c, "standard input", out->err, tally_err_text(out->err));
	return CTL_DONE;
}

/* Where the daemon is; NULL: what libtally finds. */
static const char *ctl_source(struct ctl *c, int *out_status)
{
	const char *socket = c->given[CTL_SOCKET], *url = c->given[CTL_URL];
	bool is_env = false;

	*out_status = CTL_DONE;
	if (socket && url) {
		*out_status =
		    ctl_misuse(c, "-u", "give either -s or -u, not both");
		return NULL;
	}
	if (!socket && !url) {
		url = getenv("TALLY_URL");
		is_env = true;
	}
	if (url && *url && strncmp(url, "http", 4) != 0)
		*out_status = ctl_misuse(c, is_env ? "TALLY_URL" : "-u",
		    "expected http://HOST:PORT or https://HOST:PORT");
	return url && *url ? url : socket;
}

/* Options and environment to an open client; 0 or the exit status. */
static int ctl_open(struct ctl *c)
{
	uint64_t *timeout_s = &c->number[CTL_TIMEOUT];
	struct tally_errmsg msg;
	const char *tenant = getenv("TALLY_TENANT");
	int status;
	struct tally_opts opts = {
	    .source = ctl_source(c, &status),
	    .key_file =
		c->given[CTL_KEY] ? c->given[CTL_KEY] : getenv("TALLY_KEY"),
	    .linearizable = !c->given[CTL_LOCAL],
	    .connect_ms = CTL_REACH_MS,
	};

	if (status != CTL_DONE)
		return status;
	if (!c->given[CTL_TENANT] && tenant && *tenant)
		c->given[CTL_TENANT] = tenant;
	opts.tenant = c->given[CTL_TENANT];
	if (*timeout_s > CTL_TIMEOUT_MAX_S)
		*timeout_s = CTL_TIMEOUT_MAX_S;
	opts.deadline_ms = (unsigned)*timeout_s * 1000;
	if (*timeout_s && opts.deadline_ms < opts.connect_ms)
		opts.connect_ms = opts.deadline_ms;
	if (tally_open(&opts, &c->t, &msg))
		return ctl_misuse(c, NULL, msg.text);
	return CTL_DONE;
}

int ctl_run(struct ctl *c)
{
	int status;

	if (c->given[CTL_VERSION] || c->given[CTL_HELP]) {
		if (c->given[CTL_VERSION])
			(void)puts("tally " PACKAGE_VERSION);
		else
			ctl_print_help(stdout, c);
		status = CTL_DONE;
	} else {
		status = c->cmd->offline ? CTL_DONE : ctl_open(c);
		if (status == CTL_DONE)
			status = c->cmd->run(c);
		tally_close(c->t);
		tally_answer_fini(&c->a);
	}
	if (fflush(stdout) != 0 || ferror(stdout))
		return ctl_fail(
		    c, "standard output", TALLY_EIO, strerror(errno));
	return status;
}
