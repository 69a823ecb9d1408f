// SPDX-License-Identifier: Apache-2.0
/* counter KEY: add one to a counter and print the result. */
#include <inttypes.h>
#include <stdio.h>

#include <tally.h>

int main(int argc, char **argv)
{
	struct tally_client *client = NULL;
	int64_t value;
	int err;

	if (argc != 2) {
		(void)fprintf(stderr, "usage: counter KEY\n");
		return 2;
	}
	err = tally_client_open(NULL, NULL, &client);
	if (!err)
		err = tally_client_bump(client, argv[1], 1, &value);
	if (err)
		(void)fprintf(stderr, "counter: %s\n", tally_last_error());
	else
		(void)printf("%" PRId64 "\n", value);
	tally_client_close(client);
	return err ? 1 : 0;
}
