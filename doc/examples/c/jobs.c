// SPDX-License-Identifier: Apache-2.0
/* jobs TOPIC: consume the events of a topic, storing the position in a key so
 * that a restart resumes where the last run stopped. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <tally.h>

static char done_key[512];

static int on_line(
    const char *line, const char *op, uint64_t position, void *client)
{
	char text[24];
	int len = snprintf(text, sizeof(text), "%" PRIu64, position);

	if (op && strcmp(op, "lost") != 0)
		return 0;
	if (op) /* events were deleted before they were handled */
		(void)fprintf(stderr, "jobs: %s\n", line);
	else
		(void)printf("%s\n", line); /* handle the event here */
	(void)fflush(stdout);
	return tally_client_set(client, done_key, text, (size_t)len, 0, NULL);
}

int main(int argc, char **argv)
{
	struct tally_client *client = NULL;
	char *done = NULL;
	int err;

	if (argc != 2) {
		(void)fprintf(stderr, "usage: jobs TOPIC\n");
		return 2;
	}
	(void)snprintf(done_key, sizeof(done_key), "jobs/%s/done", argv[1]);
	err = tally_client_open(NULL, NULL, &client);
	if (!err)
		err = tally_client_get(client, done_key, &done, NULL, NULL);
	if (!err || err == TALLY_ENOTFOUND) /* 0: the oldest retained event */
		(void)tally_client_subscribe(client, argv[1],
		    done ? strtoull(done, NULL, 10) : 0, on_line, client);
	(void)fprintf(stderr, "jobs: %s\n", tally_last_error());
	free(done);
	tally_client_close(client);
	return 1;
}
