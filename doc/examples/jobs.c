// SPDX-License-Identifier: Apache-2.0
/* jobs TOPIC: consume the events of a topic, storing the position in a key so
 * that a restart resumes where the last run stopped.
 * cc -o jobs jobs.c $(pkg-config --cflags --libs tally) */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <tally.h>

struct jobs {
	struct tally *t;
	struct tally_follow follow;
	char done[256]; /* key that stores the position */
};

static int on_line(const struct tally_line *line, void *arg)
{
	struct jobs *j = arg;
	struct tally_errmsg msg;
	char at[24];

	if (line->op) /* "progress" or "lost" notice */
		return 0;
	(void)printf("%.*s\n", (int)line->text.len, (const char *)line->text.p);
	if (fflush(stdout) != 0)
		return TALLY_EIO;
	(void)snprintf(at, sizeof(at), "%" PRIu64, j->follow.from);
	return tally_set(
	    j->t, tally_bytes_str(j->done), tally_bytes_str(at), 0, NULL, &msg);
}

static int jobs_run(struct jobs *j, struct tally_errmsg *msg)
{
	struct tally_response response = {0};
	struct tally_buf at;
	int err;

	tally_buf_init(&at, 32);
	err = tally_get(j->t, tally_bytes_str(j->done), &at, NULL, msg);
	tally_buf_u8(&at, 0);
	if (err == TALLY_ENOTFOUND) /* start at the oldest retained event */
		err = 0;
	else if (!err)
		j->follow.from = strtoull((const char *)at.p, NULL, 10);
	tally_buf_fini(&at);
	if (err)
		return err;
	j->follow.has_from = true;
	j->follow.on_line = on_line;
	j->follow.arg = j;
	err = tally_follow(j->t, &j->follow, &response);
	(void)snprintf(msg->text, sizeof(msg->text), "%s", response.error.text);
	tally_response_fini(&response);
	return err;
}

int main(int argc, char **argv)
{
	struct tally_opts opts = {.linearizable = true};
	struct tally_errmsg msg = {""};
	struct jobs j = {0};
	int err;

	if (argc != 2) {
		(void)fprintf(stderr, "usage: jobs TOPIC\n");
		return 2;
	}
	j.follow.topic = argv[1];
	(void)snprintf(j.done, sizeof(j.done), "jobs/%s/done", argv[1]);
	err = tally_open(&opts, &j.t, &msg);
	if (!err) {
		err = jobs_run(&j, &msg);
		tally_close(j.t);
	}
	(void)fprintf(stderr, "jobs: %s\n", *msg.text ? msg.text : "ended");
	return err ? 1 : 0;
}
