// SPDX-License-Identifier: Apache-2.0
/* reload KEY: print a setting, and print it again whenever it changes. */
#include <stdio.h>
#include <stdlib.h>

#include <tally.h>

struct setting {
	struct tally_client *client;
	const char *key;
	uint64_t revision; /* of the value in use */
};

/* The first line arrives as soon as the watch is established, so no change can
 * fall between the first read and the watch. */
static int on_line(
    const char *line, const char *op, uint64_t position, void *arg)
{
	struct setting *s = arg;
	uint64_t revision;
	char *value;
	int err = tally_client_get(s->client, s->key, &value, NULL, &revision);

	(void)line, (void)op, (void)position;
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (revision != s->revision)
		(void)printf("%s\n", value); /* apply the setting here */
	(void)fflush(stdout);
	s->revision = revision;
	free(value);
	return 0;
}

int main(int argc, char **argv)
{
	struct setting s = {.key = argv[1]};
	int err;

	if (argc != 2) {
		(void)fprintf(stderr, "usage: reload KEY\n");
		return 2;
	}
	err = tally_client_open(NULL, NULL, &s.client);
	while (!err || err == TALLY_ERANGE) /* changes were missed */
		err = tally_client_watch(
		    s.client, s.key, TALLY_FROM_NOW, on_line, &s);
	(void)fprintf(stderr, "reload: %s\n", tally_last_error());
	tally_client_close(s.client);
	return 1;
}
