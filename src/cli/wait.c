// SPDX-License-Identifier: Apache-2.0
/* Progress messages for slow requests. */
#include <config.h>

#include "cli/cli.h"

#include <poll.h>
#include <string.h>

enum {
	/* Longer than the two-second connect timeout. */
	WAIT_QUIET_MS = 2500,
	WAIT_PAUSE_MS = 100,
};

static void wait_report(struct cli *c)
{
	if (c->given[CLI_JSON] ||
	    tally_clock_mono_ms() - c->wait_ms < WAIT_QUIET_MS ||
	    strcmp(c->wait_for.text, c->wait_reported.text) == 0)
		return;
	c->wait_reported = c->wait_for;
	(void)fprintf(stderr, "tally: still waiting (%s)\n", c->wait_for.text);
}

/* Polled by libtally while a request is waiting. */
static bool on_wait(void *arg)
{
	wait_report(arg);
	return false;
}

static void on_wait_again(int err, const char *why, void *arg)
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

int cli_do(struct cli *c, struct tally_request *call)
{
	call->interrupted = on_wait;
	call->on_again = on_wait_again;
	call->arg = c;
	return tally_do(c->t, call, &c->a);
}

bool cli_wait_again(struct cli *c, int err, tally_msec most_ms)
{
	if (tally_clock_mono_ms() - c->wait_ms >= most_ms)
		return false;
	on_wait_again(err, c->a.error.text, c);
	wait_report(c);
	(void)poll(NULL, 0, WAIT_PAUSE_MS);
	return true;
}
