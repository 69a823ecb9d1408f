// SPDX-License-Identifier: Apache-2.0
/* Following jobs that run in the daemon, such as backups and scrubs. */
#include <config.h>

#include "cli/cli.h"

#include <poll.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

enum {
	JOB_QUIET_MS = 2000, /* progress is shown after this time */
	JOB_POLL_MS = 10,
	JOB_POLL_MAX_MS = 500,
	JOB_POLL_SHARE = 16, /* a pause is this part of the time so far */
};

bool cli_state_is(struct cli *c, const char *state)
{
	return cli_field_is(cli_json(c), "state", state);
}

int cli_poll(struct cli *c, const char *done, const char *total)
{
	const tally_msec start_ms = tally_clock_mono_ms();
	const tally_msec show_at = start_ms + JOB_QUIET_MS;
	int status;

	while (!(status = cli_send(c, NULL)) && cli_state_is(c, "running")) {
		const tally_msec pause_ms =
		    (tally_clock_mono_ms() - start_ms) / JOB_POLL_SHARE;
		bool shows =
		    isatty(STDERR_FILENO) && tally_clock_mono_ms() >= show_at;

		/* The cursor returns to the start,
		 * for an error to overwrite. */
		if (shows)
			(void)fprintf(stderr, "%s: %s of %s\033[K\r",
			    c->cmd->name, cli_field(cli_json(c), done),
			    cli_field(cli_json(c), total));
		(void)poll(NULL, 0,
		    (int)MIN(MAX(pause_ms, JOB_POLL_MS), JOB_POLL_MAX_MS));
	}
	if (isatty(STDERR_FILENO) && tally_clock_mono_ms() >= show_at)
		(void)fputs("\033[K", stderr);
	return status;
}

int cli_job(struct cli *c)
{
	const char *wait = call_get(&c->call, "wait");
	bool waits = !wait || strcmp(wait, "true") == 0;
	char status_op[CALL_NAME_MAX];
	int status;

	c->subject = c->cmd->name;
	call_put_text(&c->call, "wait", "false");
	status = cli_send(c, NULL);
	if (!status && waits && cli_state_is(c, "running")) {
		(void)snprintf(
		    status_op, sizeof(status_op), "%s_status", c->cmd->op);
		cli_begin(c, status_op);
		status = cli_poll(c, "done", "total");
	}
	if (status)
		return status;
	if (cli_state_is(c, "idle"))
		return cli_fail(c, c->subject, TALLY_EIO,
		    "the node restarted before it finished, possibly to repair itself; see `tally status`");
	if (cli_state_is(c, "running") && !c->given[CLI_JSON])
		(void)puts("started");
	else if (!cli_state_is(c, "failed") || c->given[CLI_JSON])
		status = cli_print_response(c);
	if (cli_state_is(c, "failed"))
		status = cli_fail(c, c->subject, TALLY_EIO,
		    cli_field(cli_json(c), "message"));
	return status;
}

/* --- Operations that respond only when they have finished */

struct follower {
	struct cli *cli;
	struct call call; /* of the status */
	tally_msec next_ms;
};

static void print_step(const struct cli *c, const cJSON *json)
{
	(void)fprintf(stderr, "%s: %s: %s", c->cmd->name,
	    cli_field(json, "step"), cli_field(json, "done"));
	if (!cli_field_is(json, "total", "0"))
		(void)fprintf(stderr, " of %s", cli_field(json, "total"));
	(void)fprintf(stderr, " %s\033[K\r", cli_field(json, "unit"));
}

/* Polled by libtally while the request is waiting. Never interrupts it. */
static bool follow(void *arg)
{
	struct tally_request request = {.deadline_ms = JOB_QUIET_MS};
	struct tally_response response = {0};
	struct follower *f = arg;
	cJSON *json = NULL;

	if (tally_clock_mono_ms() < f->next_ms)
		return false;
	if (!call_encode(&f->call, &request, &response.error) &&
	    !tally_do(f->cli->t, &request, &response))
		json = json_parse(&response.body);
	if (!json)
		(void)fprintf(stderr, "%s: waiting for the node\033[K\r",
		    f->cli->cmd->name);
	else if (*cli_field(json, "step"))
		print_step(f->cli, json);
	cJSON_Delete(json);
	tally_response_fini(&response);
	f->next_ms = tally_clock_mono_ms() + JOB_POLL_MAX_MS;
	return false;
}

static int call_with_progress(struct cli *c,
    int (*send)(struct cli *c, const struct tally_request *settings))
{
	struct follower f = {
	    .cli = c, .next_ms = tally_clock_mono_ms() + JOB_POLL_MAX_MS};
	const char *id = call_get(&c->call, "id");
	char status_op[CALL_NAME_MAX];
	int status;

	if (!isatty(STDERR_FILENO))
		return send(c, NULL);
	(void)snprintf(
	    status_op, sizeof(status_op), "%s_status", c->call.op->name);
	call_init(&f.call, op_find(status_op));
	if (id)
		call_put_text(&f.call, "id", id);
	status =
	    send(c, &(struct tally_request){.interrupted = follow, .arg = &f});
	(void)fputs("\033[K", stderr);
	call_fini(&f.call);
	return status;
}

int cli_send_with_progress(struct cli *c)
{
	return call_with_progress(c, cli_send);
}

int cli_request_with_progress(struct cli *c)
{
	return call_with_progress(c, cli_request);
}
