// SPDX-License-Identifier: Apache-2.0
/* Following jobs that run in the daemon, such as backups and scrubs. */
#include <config.h>

#include "cli/cli.h"

#include <poll.h>
#include <string.h>
#include <unistd.h>

enum {
	JOB_QUIET_MS = 2000, /* progress is shown after this time */
	JOB_POLL_MS = 10,
	JOB_POLL_MAX_MS = 500,
};

bool cli_state_is(struct cli *c, const char *state)
{
	return strcmp(cli_field(cli_json(c), "state"), state) == 0;
}

int cli_poll(struct cli *c, const char *done, const char *total)
{
	tally_msec show_at = tally_clock_mono_ms() + JOB_QUIET_MS;
	int status, pause_ms = JOB_POLL_MS;

	while (!(status = cli_send(c, NULL)) && cli_state_is(c, "running")) {
		bool shows =
		    isatty(STDERR_FILENO) && tally_clock_mono_ms() >= show_at;

		/* The cursor returns to the start, for an error to overwrite.
		 */
		if (shows)
			(void)fprintf(stderr, "%s: %s of %s\033[K\r",
			    c->cmd->name, cli_field(cli_json(c), done),
			    cli_field(cli_json(c), total));
		(void)poll(NULL, 0, pause_ms);
		if (pause_ms < JOB_POLL_MAX_MS)
			pause_ms *= 2;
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
		    "the node restarted before it finished, possibly to repair "
		    "itself; see `tally status`");
	if (cli_state_is(c, "running") && !c->given[CLI_JSON])
		(void)puts("started");
	else if (!cli_state_is(c, "failed") || c->given[CLI_JSON])
		status = cli_print_response(c);
	if (cli_state_is(c, "failed"))
		status = cli_fail(c, c->subject, TALLY_EIO,
		    cli_field(cli_json(c), "message"));
	return status;
}
