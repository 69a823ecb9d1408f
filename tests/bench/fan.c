// SPDX-License-Identifier: Apache-2.0
/* Measure event fan-out to COUNT subscribers of one topic. Each event is
 * published after all subscribers have received the previous one.
 *
 * usage: fan ADDRESS tally|redis COUNT EVENTS PID
 * output: median microseconds until the first, half and all of the subscribers
 * have an event, and KiB per subscriber in the server process PID */
#include <config.h>

#include "bench/proto.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"

enum { FAN_EVENTS = 512, FAN_IN = 4096, FAN_WAIT_MS = 30000 };

/* The requests of a protocol, and the markers expected in its responses. */
struct fan_protocol {
	const char *subscribe;
	const char *is_in; /* confirms the subscription */
	const char *publish;
	const char *event;
};

static const struct fan_protocol fan_tally = {
    "GET /db/api/v1/events/subscribe?topic=fan&progress=10000 HTTP/1.1\r\n"
    "Host: x\r\n\r\n",
    "progress",
    "POST /db/api/v1/events HTTP/1.1\r\nHost: x\r\n"
    "Content-Length: 26\r\n\r\n{\"topic\":\"fan\",\"data\":\"!\"}",
    "\"data\":\"!\""};
static const struct fan_protocol fan_redis = {
    "SUBSCRIBE fan\r\n", "subscribe", "PUBLISH fan !\r\n", "message"};

static _Noreturn void fan_die(const char *what)
{
	(void)fprintf(stderr, "fan: %s: %s\n", what, strerror(errno));
	exit(1);
}

static long fan_rss_kib(const char *pid)
{
	char path[64], line[256];
	long kib = 0;
	FILE *f;

	(void)snprintf(path, sizeof(path), "/proc/%s/status", pid);
	f = fopen(path, "re");
	if (!f)
		fan_die(path);
	while (fgets(line, sizeof(line), f))
		if (strncmp(line, "VmRSS:", 6) == 0)
			kib = strtol(line + 6, NULL, 10);
	(void)fclose(f);
	return kib;
}

/* Wait until all subscribers have received `want`, and record when the first,
 * half and all of them did. */
static void fan_wait(
    int epoll, unsigned count, const char *want, int64_t when_ns[3])
{
	struct epoll_event events[FAN_EVENTS];
	char in[FAN_IN + 1];
	unsigned had = 0;

	while (had < count) {
		int n = epoll_wait(epoll, events, FAN_EVENTS, FAN_WAIT_MS);

		if (n <= 0)
			fan_die("timed out waiting for subscribers");
		for (int i = 0; i < n; i++) {
			ssize_t len = read(events[i].data.fd, in, FAN_IN);

			if (len <= 0)
				fan_die("connection lost");
			in[len] = '\0';
			if (!strstr(in, want))
				continue;
			had++;
			if (had == 1)
				when_ns[0] = tally_clock_mono_ns();
			if (had == (count + 1) / 2)
				when_ns[1] = tally_clock_mono_ns();
		}
	}
	when_ns[2] = tally_clock_mono_ns();
}

static void fan_send(int fd, const char *text)
{
	if (write(fd, text, strlen(text)) != (ssize_t)strlen(text))
		fan_die("write");
}

static void fan_open(const char *address, const struct fan_protocol *w,
    int epoll, unsigned count)
{
	int64_t when_ns[3];

	for (unsigned i = 0; i < count; i++) {
		struct epoll_event e = {.events = EPOLLIN};

		e.data.fd = proto_connect(address, false);
		if (e.data.fd < 0)
			fan_die(address);
		(void)epoll_ctl(epoll, EPOLL_CTL_ADD, e.data.fd, &e);
		fan_send(e.data.fd, w->subscribe);
	}
	fan_wait(epoll, count, w->is_in, when_ns);
}

static int fan_compare(const void *a, const void *b)
{
	const int64_t *x = a, *y = b;

	return (*x > *y) - (*x < *y);
}

static void fan_run(const char *address, const struct fan_protocol *w,
    int epoll, unsigned count, unsigned nevents)
{
	int64_t *took[3];
	int fd = proto_connect(address, false);
	char answer[FAN_IN];

	if (fd < 0)
		fan_die(address);
	for (int k = 0; k < 3; k++)
		took[k] = tally_alloc(nevents * sizeof(**took));
	for (unsigned i = 0; i < nevents; i++) {
		int64_t when_ns[3], begin = tally_clock_mono_ns();

		fan_send(fd, w->publish);
		fan_wait(epoll, count, w->event, when_ns);
		if (read(fd, answer, sizeof(answer)) <= 0)
			fan_die("no response");
		for (int k = 0; k < 3; k++)
			took[k][i] = (when_ns[k] - begin) / 1000;
	}
	for (int k = 0; k < 3; k++) {
		qsort(took[k], nevents, sizeof(**took), fan_compare);
		(void)printf("%lld ", (long long)took[k][nevents / 2]);
		free(took[k]);
	}
	(void)close(fd);
}

int main(int argc, char **argv)
{
	const struct fan_protocol *w;
	struct rlimit files;
	unsigned count, nevents;
	long before, after;
	int epoll;

	if (argc != 6) {
		(void)fprintf(stderr,
		    "usage: fan ADDRESS tally|redis COUNT EVENTS PID\n");
		return 2;
	}
	if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
		files.rlim_cur = files.rlim_max;
		(void)setrlimit(RLIMIT_NOFILE, &files);
	}
	w = strcmp(argv[2], "redis") == 0 ? &fan_redis : &fan_tally;
	count = (unsigned)strtoul(argv[3], NULL, 10);
	nevents = (unsigned)strtoul(argv[4], NULL, 10);
	epoll = epoll_create1(EPOLL_CLOEXEC);
	before = fan_rss_kib(argv[5]);
	fan_open(argv[1], w, epoll, count);
	after = fan_rss_kib(argv[5]);
	fan_run(argv[1], w, epoll, count, nevents);
	(void)printf("%.1f\n", (double)(after - before) / count);
	return 0;
}
