// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/cli.h"
#include "base/env.h"

int main(int argc, char **argv)
{
	struct tally_errmsg msg;
	struct cli c;

	tally_env_warn_unknown("tally");
	if (cli_parse(&c, argc, argv, &msg)) {
		(void)fprintf(stderr, "tally: %s\n", msg.text);
		return CLI_USAGE;
	}
	return cli_run(&c);
}
