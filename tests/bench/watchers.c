// SPDX-License-Identifier: Apache-2.0
/* watchers COUNT: run that many clients of the cluster in TALLY_URL, each with
 * a watch of "herd/". For each revision on standard input, wait until all have
 * received a change that recent, and then print a line. */
#include <config.h>

#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/mem.h"
#include "client/client.h"

struct watcher {
	struct tally *client;
	struct tally_follow follow;
	_Atomic uint64_t revision;
};

[[noreturn]] static void die(const char *reason)
{
	(void)fprintf(stderr, "watchers: %s\n", reason);
	_exit(1);
}

static int on_line(const struct tally_line *line, void *arg)
{
	struct watcher *w = arg;

	if (line->op && strcmp(line->op, "set") == 0)
		w->revision = w->follow.from + 1;
	return 0;
}

static void *watcher_main(void *arg)
{
	struct watcher *w = arg;
	struct tally_response response = {0};

	w->follow = (struct tally_follow){.prefix = tally_bytes_str("herd/"),
	    .has_from = true,
	    .from = 1,
	    .on_line = on_line,
	    .arg = w};
	if (tally_follow(w->client, &w->follow, &response))
		die(response.error.text);
	return NULL;
}

int main(int argc, char **argv)
{
	const struct tally_opts opts = {.source = getenv("TALLY_URL"),
	    .key_file = getenv("TALLY_KEY"),
	    .ca_file = getenv("TALLY_CA"),
	    .linearizable = true};
	const size_t count = argc == 2 ? strtoul(argv[1], NULL, 10) : 0;
	struct tally_errmsg msg;
	struct watcher *all;
	uint64_t revision;
	pthread_t thread;

	if (!count)
		die("usage: watchers COUNT");
	all = tally_alloc(count * sizeof(*all));
	for (size_t i = 0; i < count; i++) {
		if (tally_open(&opts, &all[i].client, &msg))
			die(msg.text);
		if (pthread_create(&thread, NULL, watcher_main, &all[i]))
			die("cannot start a thread");
	}
	while (scanf("%" SCNu64, &revision) == 1) {
		for (size_t i = 0; i < count; i++)
			while (all[i].revision < revision)
				(void)poll(NULL, 0, 50);
		(void)puts("received");
		(void)fflush(stdout);
	}
	_exit(0); /* the threads still use OpenSSL */
}
