// SPDX-License-Identifier: Apache-2.0
/* The metrics command, which selects an operation by its first operand. */
#include <config.h>

#include "cli/cli.h"

#include <string.h>

/* Return the name of the operation for the operands, or NULL. */
static const char *metrics_op(const struct cli *c)
{
	const char *view = c->args[0];

	if (!view)
		return c->given[CLI_JSON] ? "stats" : "metrics";
	if (strcmp(view, "json") == 0)
		return "stats";
	if (strcmp(view, "rates") == 0)
		return "metrics_rates";
	if (strcmp(view, "history") == 0)
		return "metrics_history";
	if (strcmp(view, "ops") == 0)
		return c->n_args > 1 ? "metrics_ops" : "metrics_admin";
	return NULL;
}

int cli_metrics(struct cli *c)
{
	const char *name = metrics_op(c);
	const struct tally_bytes operand =
	    tally_bytes_str(c->n_args > 1 ? c->args[1] : "");
	struct tally_errmsg msg;
	int status;

	if (!name)
		return cli_misuse(
		    c, c->args[0], "expected json, rates, history or ops");
	if (c->given[CLI_JSON] && strcmp(name, "metrics_history") == 0)
		return cli_misuse(
		    c, NULL, "--json does not apply: the history is CSV");
	c->subject = NULL;
	cli_begin(c, name);
	if (call_parse_operands(&c->call, &operand, c->n_args > 1, &msg))
		return cli_misuse(c, NULL, msg.text);
	status = cli_send(c, NULL);
	if (strcmp(name, "stats") == 0)
		c->given[CLI_JSON] = "";
	return status ? status : cli_print_response(c);
}
