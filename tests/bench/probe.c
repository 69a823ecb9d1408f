// SPDX-License-Identifier: Apache-2.0
/* An occasional client: write or read one key at a steady rate until SIGTERM,
 * and report the longest wait. The key is outside the directory of load.c.
 *
 * usage: probe ADDRESS tally|etcd set|get RATE
 * output: "ready" after the first response, then: longest_ms errors */
#include <config.h>

#include "bench/proto.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/clock.h"

[[noreturn]] static void probe_die(const char *what)
{
	(void)fprintf(stderr, "probe: %s\n", what);
	exit(1);
}

/* Send one request and wait for its response. Returns whether it succeeded. */
static bool probe_call(
    const struct proto *proto, struct proto_conn *c, enum proto_op op)
{
	uint8_t out[PROTO_REQUEST_MAX];
	uint32_t sent, id;
	bool ok;

	if (!proto_write(c, out, proto->request(c, op, 0, out, &sent)))
		probe_die(strerror(errno));
	for (;;) {
		/* etcd may reset an earlier stream after responding. */
		while (proto->take(c, &id, &ok))
			if (id == sent)
				return ok;
		if (proto_read(c) <= 0)
			probe_die("connection lost");
	}
}

int main(int argc, char **argv)
{
	const struct proto *proto = argc == 5 ? proto_find(argv[2]) : NULL;
	const long rate = proto ? strtol(argv[4], NULL, 10) : 0;
	static struct proto_conn c;
	tally_nsec longest_ns = 0;
	unsigned errors = 0;
	enum proto_op op;
	sigset_t stop;

	if (rate < 2 || strcmp(argv[2], "redis") == 0 ||
	    (strcmp(argv[3], "set") != 0 && strcmp(argv[3], "get") != 0))
		probe_die("usage: probe ADDRESS tally|etcd set|get RATE");
	op = strcmp(argv[3], "set") == 0 ? PROTO_PROBE_SET : PROTO_PROBE_GET;
	(void)sigemptyset(&stop);
	(void)sigaddset(&stop, SIGTERM);
	(void)sigprocmask(SIG_BLOCK, &stop, NULL);
	if (!proto_open(&c, argv[1]) || (proto->greet && !proto->greet(&c)))
		probe_die(strerror(errno));
	if (!probe_call(proto, &c, PROTO_PROBE_SET))
		probe_die("the first write failed");
	(void)puts("ready");
	(void)fflush(stdout);
	do {
		const tally_nsec start_ns = tally_clock_mono_ns();
		tally_nsec wait_ns;

		errors += !probe_call(proto, &c, op);
		wait_ns = tally_clock_mono_ns() - start_ns;
		longest_ns = MAX(longest_ns, wait_ns);
	} while (sigtimedwait(&stop, NULL,
		     &(struct timespec){.tv_nsec = NS_PER_S / rate}) < 0);
	(void)printf("%.1f %u\n", (double)longest_ns / NS_PER_MS, errors);
	return 0;
}
