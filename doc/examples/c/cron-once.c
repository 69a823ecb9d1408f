// SPDX-License-Identifier: Apache-2.0
/* cron-once KEY COMMAND...: run a command unless another host has claimed KEY.
 * Put the date into KEY, so that each scheduled run has its own. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <tally.h>

enum { WEEK_S = 7 * 24 * 3600 };

int main(int argc, char **argv)
{
	struct tally_client *client = NULL;
	char host[256] = "";
	int err;

	if (argc < 3) {
		(void)fprintf(stderr, "usage: cron-once KEY COMMAND...\n");
		return 2;
	}
	(void)gethostname(host, sizeof(host) - 1);
	err = tally_client_open(NULL, NULL, &client);
	if (!err)
		err = tally_client_setnx(
		    client, argv[1], host, strlen(host), WEEK_S, NULL);
	tally_client_close(client);
	if (err == TALLY_EEXIST)
		return 0;
	if (err) {
		(void)fprintf(stderr, "cron-once: %s\n", tally_last_error());
		return 1;
	}
	(void)execvp(argv[2], argv + 2);
	perror(argv[2]);
	return 127;
}
