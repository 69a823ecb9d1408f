// SPDX-License-Identifier: Apache-2.0
/* Sending requests, reporting long waits, and the default command. */
#include <config.h>

#include "cli/cli.h"

#include <poll.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/json_writer.h"
#include "wire/api/json.h"

enum {
	WAIT_QUIET_MS = 2500, /* longer than the connect timeout */
	WAIT_PAUSE_MS = 100,
	REQUEST_SLOW_MS = 86400000, /* deadline of operations marked slow */
};

/* --- waiting */

/* Polled by libtally while a request is waiting. Never interrupts it. */
static bool wait_report(void *arg)
{
	struct cli *c = arg;

	if (c->given[CLI_JSON] ||
	    tally_clock_mono_ms() - c->wait_ms < WAIT_QUIET_MS ||
	    strcmp(c->wait_for.text, c->wait_reported.text) == 0)
		return false;
	c->wait_reported = c->wait_for;
	(void)fprintf(stderr, "tally: still waiting (%s)\n", c->wait_for.text);
	return false;
}

/* Like wait_report, for a terminal. The node rebuilds a past state before it
 * responds, which takes about as long as a restore. */
static bool wait_report_past(void *arg)
{
	struct cli *c = arg;
	const tally_msec waited_ms = tally_clock_mono_ms() - c->wait_ms;

	if (waited_ms >= WAIT_QUIET_MS)
		(void)fprintf(stderr, "%s: reading past states, %d s\033[K\r",
		    c->cmd->name, (int)(waited_ms / 1000));
	return false;
}

static bool reads_past(const struct call *call)
{
	return (call->op->flags & OP_POINT && call_get(call, "point")) ||
	       call->op == op_find("diff") ||
	       call->op == op_find("backup_diff");
}

static void wait_set_cause(int err, const char *why, void *arg)
{
	struct cli *c = arg;

	(void)tally_fail(&c->wait_for, err, "%s", why);
}

void cli_wait_begin(struct cli *c)
{
	c->wait_ms = tally_clock_mono_ms();
	c->wait_reported.text[0] = 0;
	(void)tally_fail(
	    &c->wait_for, 0, "no response from %s yet", tally_source(c->t));
}

bool cli_wait_again(struct cli *c, int err, tally_msec limit_ms)
{
	if (tally_clock_mono_ms() - c->wait_ms >= limit_ms)
		return false;
	wait_set_cause(err, c->response.error.text, c);
	(void)wait_report(c);
	(void)poll(NULL, 0, WAIT_PAUSE_MS);
	return true;
}

/* --- requests */

void cli_begin(struct cli *c, const char *op_name)
{
	const struct op *op = op_find(op_name);

	tally_assert(op);
	call_fini(&c->call);
	call_init(&c->call, op);
}

void cli_put_space(struct cli *c, enum tally_space space)
{
	if (space)
		call_put_text(&c->call, "space", tally_space_name(space));
}

/* A generated idempotency key begins with this, as in the Python module. A user
 * learns such a key only from the report of an unknown outcome. */
static const char generated_id_mark[] = "7a11f5";

static bool repeats_unknown_outcome(const struct cli *c)
{
	return c->id && c->id == c->given[CLI_ID] &&
	       strlen(c->id) == CLI_ID_LEN - 1 &&
	       !strncmp(c->id, generated_id_mark, strlen(generated_id_mark));
}

const char *cli_random_id(struct cli *c)
{
	uint8_t random[CLI_ID_LEN / 2];

	randombytes_buf(random, sizeof(random));
	(void)sodium_bin2hex(
	    c->random_id, sizeof(c->random_id), random, sizeof(random));
	memcpy(c->random_id, generated_id_mark, strlen(generated_id_mark));
	return c->random_id;
}

void cli_put_point(struct cli *c)
{
	if (c->given[CLI_AT] && c->call.op->flags & OP_POINT)
		call_put_text(
		    &c->call, "point", *c->point ? c->point : c->given[CLI_AT]);
}

void cli_take_point(struct cli *c)
{
	if (*c->response.warning)
		(void)fprintf(
		    stderr, "tally: warning: %s\n", c->response.warning);
	if (*c->point || !c->given[CLI_AT])
		return;
	memcpy(c->point, c->response.point, sizeof(c->point));
	if (!*c->response.gaps)
		return;
	(void)fprintf(stderr,
	    "tally: warning: these paths were purged or excluded from the history, and are left out: %s\n",
	    c->response.gaps);
}

mode_t cli_umask(void)
{
	const mode_t mask = umask(0777);

	(void)umask(mask);
	return mask;
}

/* Apply the options and the environment to c->call and request. */
static void request_prepare(struct cli *c, struct tally_request *request)
{
	const struct op *op = c->call.op;
	const struct op_arg *tenant =
	    op_arg_find(op->schema(), tally_bytes_str("tenant"));
	uint64_t opts = cli_op_options(op);

	cli_put_point(c);
	if (tenant && c->tenant)
		call_put_text(&c->call, tenant->name, c->tenant);
	if (c->given[CLI_PERM] && opts & CLI_BIT(CLI_PERM) &&
	    !request->is_preparatory) {
		call_put_text(&c->call, "perm", c->given[CLI_PERM]);
		call_put_text(&c->call, "strict_perm", "true");
	}
	/* libtally adds this argument to GET requests only. */
	if (c->given[CLI_LOCAL] && opts & CLI_BIT(CLI_LOCAL) &&
	    !(op->methods & OP_GET))
		call_put_text(&c->call, "consistency", "local");
	if ((op->slow || reads_past(&c->call)) && !c->given[CLI_TIMEOUT])
		request->deadline_ms = REQUEST_SLOW_MS;
	c->id = NULL;
	/* The requests of `tally lock` itself are neither fenced
	 * nor replayed. */
	if (opts & CLI_BIT(CLI_ID) && cli_options(c->cmd) & CLI_BIT(CLI_ID) &&
	    !request->idempotency) {
		c->id = c->given[CLI_ID] ? c->given[CLI_ID] : cli_random_id(c);
		request->idempotency = c->id;
		request->fence = cli_getenv("TALLY_FENCE");
	}
	if (strcmp(op->name, "restore") == 0 ||
	    strcmp(op->name, "tenant_clear") == 0 ||
	    strcmp(op->name, "tenant_delete") == 0)
		request->fence = cli_getenv("TALLY_FENCE");
	if (!request->interrupted && c->wait_ms) {
		request->interrupted =
		    reads_past(&c->call) && isatty(STDERR_FILENO)
			? wait_report_past
			: wait_report;
		request->on_retry = wait_set_cause;
		request->arg = c;
	}
}

int cli_request(struct cli *c, const struct tally_request *settings)
{
	struct tally_request request =
	    settings ? *settings : (struct tally_request){0};
	struct tally_attempts earlier = {
	    .rollbacks = tally_rollbacks(c->t), .maybe_done = true};
	int err;

	cJSON_Delete(c->json);
	c->json = NULL;
	tally_response_fini(&c->response);
	request_prepare(c, &request);
	err = call_encode(&c->call, &request, &c->response.error);
	if (settings && settings->body.len)
		request.body = settings->body;
	if (repeats_unknown_outcome(c))
		request.attempts = &earlier;
	if (!err)
		err = tally_do(c->t, &request, &c->response);
	if (!err)
		cli_take_point(c);
	if (request.interrupted == wait_report_past &&
	    tally_clock_mono_ms() - c->wait_ms >= WAIT_QUIET_MS)
		(void)fputs("\033[K", stderr);
	return err;
}

int cli_send(struct cli *c, const struct tally_request *settings)
{
	int err;

	cli_wait_begin(c);
	err = cli_request(c, settings);
	if (err == TALLY_EINVAL && !c->response.status) /* it was never sent */
		return cli_misuse(c, NULL, c->response.error.text);
	return err ? cli_fail(c, c->subject, err, c->response.error.text)
		   : CLI_DONE;
}

/* --- responses */

const cJSON *cli_json(struct cli *c)
{
	if (!c->json)
		c->json = cli_parse_json(tally_buf_bytes(&c->response.body));
	return c->json;
}

static void response_print_body(const struct cli *c, bool ends_line)
{
	const struct tally_buf *body = &c->response.body;

	if (!body->len)
		return;
	(void)fwrite(body->p, 1, body->len, stdout);
	if (ends_line && body->p[body->len - 1] != '\n')
		(void)putchar('\n');
}

int cli_print_response(struct cli *c)
{
	if (!c->given[CLI_JSON] && isatty(STDOUT_FILENO) && cli_json(c))
		cli_escape_json(c->json);
	if (c->given[CLI_JSON] || (!c->print && !cJSON_IsObject(cli_json(c))))
		response_print_body(c, true);
	else if (!cli_json(c))
		return cli_fail(
		    c, NULL, TALLY_EIO, "the response is not valid JSON");
	else if (c->print)
		c->print(cli_json(c));
	else
		cli_print_default(c->call.op, cli_json(c));
	return CLI_DONE;
}

int cli_execute(struct cli *c)
{
	int status = cli_send(c, NULL);

	return status ? status : cli_print_response(c);
}

/* Print a JSON object with one more member, the revision from its ETag. */
static int response_print_with_revision(struct cli *c)
{
	struct tally_bytes body = tally_buf_bytes(&c->response.body);
	struct tally_buf object = tally_buf(SIZE_MAX);
	struct json_writer w;
	int err = TALLY_EIO;

	if (tally_json_take(&body, &object) && !object.err &&
	    *object.p == '{') {
		tally_buf_reset(&c->response.body);
		json_begin(&w, &c->response.body);
		json_splice(&w, tally_buf_bytes(&object));
		json_u64(&w, "revision", c->response.etag);
		err = json_finish(&w);
	}
	tally_buf_fini(&object);
	if (err)
		return cli_fail(
		    c, NULL, err, "cannot read the response as JSON");
	response_print_body(c, true);
	return CLI_DONE;
}

int cli_get(struct cli *c)
{
	bool is_raw = !c->given[CLI_JSON];
	int status;

	if (c->file && strcmp(c->file, "-") != 0)
		return cli_get_file(c, c->file);
	if (c->space == TALLY_SPACE_BLOBS || c->file)
		return cli_download(c, NULL, 0, false);
	status = cli_send(c, &(struct tally_request){.raw = is_raw});
	if (status)
		return status;
	if (!is_raw)
		return response_print_with_revision(c);
	response_print_body(c, isatty(STDOUT_FILENO));
	return CLI_DONE;
}
