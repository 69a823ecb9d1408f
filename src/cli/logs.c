// SPDX-License-Identifier: Apache-2.0
/* The logs command. */
#include <config.h>

#include "cli/cli.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "wire/log_page.h"

enum { POLL_MS = 250 };

/* Print the lines in the last response, and store their positions. */
static int print_page(struct cli *c, struct log_page *page)
{
	struct tally_bytes text = tally_buf_bytes(&c->response.body);

	if (!log_page_take(&text, page))
		return cli_fail(
		    c, NULL, TALLY_EIO, "the response is malformed");
	if (fwrite(text.p, 1, text.len, stdout) != text.len || fflush(stdout))
		return cli_fail(
		    c, NULL, TALLY_EIO, "cannot write to standard output");
	return CLI_DONE;
}

/* Print further lines until the process is interrupted or refused. */
static int follow(struct cli *c, struct log_page *page)
{
	bool is_away = false;
	int status = CLI_DONE;

	while (!status) {
		const uint64_t from = page->end;
		int err;

		if (is_away || page->end == page->newest)
			(void)poll(NULL, 0, POLL_MS);
		call_put_number(&c->call, "from", from);
		err = cli_request(c, &(struct tally_request){.raw = true});
		if (err && cli_status(err) != CLI_UNREACHED &&
		    cli_status(err) != CLI_UNKNOWN)
			return cli_fail(c, NULL, err, c->response.error.text);
		if (err && !is_away)
			(void)fprintf(stderr, "tally: %s; retrying\n",
			    c->response.error.text);
		is_away = err;
		if (err)
			continue;
		status = print_page(c, page);
		if (!status && page->start != from)
			(void)fputs("tally: lines may be missing: the node has "
				    "restarted or has discarded them\n",
			    stderr);
	}
	return status;
}

int cli_logs(struct cli *c)
{
	const char *given_level = call_get(&c->call, "level");
	char *name = tally_strdup(call_get(&c->call, "name"));
	char *level = given_level ? tally_strdup(given_level) : NULL;
	struct log_page page = {0};
	int status = cli_send(c, &(struct tally_request){.raw = true});

	if (!status)
		status = print_page(c, &page);
	if (!status && c->given[CLI_FOLLOW]) {
		cli_begin(c, "logs"); /* without "lines" */
		call_put_text(&c->call, "name", name);
		if (level)
			call_put_text(&c->call, "level", level);
		status = follow(c, &page);
	}
	free(name);
	free(level);
	return status;
}
