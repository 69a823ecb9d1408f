// SPDX-License-Identifier: Apache-2.0
/* The entry point of `tally`. */
#include <config.h>

#include "cli/cli.h"

#include <string.h>

#include "base/env.h"

int main(int argc, char **argv)
{
	struct tally_errmsg msg;
	struct cli c;
	int status;

	tally_env_reserve_streams();
	if (argc > 1 && strcmp(argv[1], "__complete") == 0)
		return cli_complete(argc - 1, argv + 1);
	tally_env_warn_unknown("tally");
	if (cli_parse(&c, argc, argv, &msg) == 0) {
		status = cli_run(&c);
	} else {
		const char *topic = c.cmd ? c.cmd->name : c.group;

		(void)fprintf(stderr, "tally: %s\n", msg.text);
		if (c.cmd && c.cmd->example)
			(void)fprintf(stderr, "Example: %.*s\n",
			    (int)strcspn(c.cmd->example, "\n"), c.cmd->example);
		if (!c.cmd && argc == 1 + !!c.group)
			cli_print_help(&c, stderr);
		else
			(void)fprintf(stderr, "See 'tally help%s%s'.\n",
			    topic ? " " : "", topic ? topic : "");
		status = cli_usage_status(&c);
	}
	cli_fini(&c);
	return status;
}
