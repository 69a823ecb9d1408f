// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/cli.h"

int main(int argc, char **argv)
{
	struct tally_errmsg msg;
	struct ctl c;

	if (ctl_parse(&c, argc, argv, &msg)) {
		(void)fprintf(stderr, "tally: %s\n", msg.text);
		return CTL_USAGE;
	}
	return ctl_run(&c);
}
