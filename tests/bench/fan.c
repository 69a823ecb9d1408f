// SPDX-License-Identifier: Apache-2.0
/* Measure fan-out to COUNT connections that subscribe to one topic or watch one
 * prefix. Each event is published after all have received the previous one.
 *
 * usage: fan ADDRESS tally|redis topic COUNT EVENTS PID
 *        fan ADDRESS tally|etcd watch COUNT EVENTS PID
 * output: median microseconds until all have an event, p50 and p99 of the
 * single deliveries, and KiB per connection in the server process PID
 *
 * If standard input is a pipe, the connections stay open until it is closed. */
#include <config.h>

#include "bench/proto.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"

enum { FAN_EVENTS = 512, FAN_IN = 4096, FAN_WAIT_MS = 30000 };

/* The requests of a protocol, and the markers expected in its responses.
 * Watches take their requests from proto.h. */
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
static const struct fan_protocol fan_tally_watch = {
    .is_in = "HTTP/1.1 200", .event = "bench/count"};
static const struct fan_protocol fan_etcd_watch = {
    .is_in = "\x18\x01", /* created: true */
    .event = "bench/count"};

struct fan {
	const char *address;
	const struct proto *proto;
	const struct fan_protocol *w;
	int epoll;
	unsigned count;
	struct proto_conn conn; /* the last one opened, which publishes */
};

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

/* Wait until all connections have received `want`, and record when each did. */
static void fan_wait(const struct fan *f, const char *want, int64_t *when_ns)
{
	bool *has = tally_alloc(f->count * sizeof(*has));
	struct epoll_event events[FAN_EVENTS];
	char in[FAN_IN];
	unsigned had = 0;

	while (had < f->count) {
		int n = epoll_wait(f->epoll, events, FAN_EVENTS, FAN_WAIT_MS);

		if (n <= 0)
			fan_die("timed out waiting for subscribers");
		for (int i = 0; i < n; i++) {
			const uint64_t number = events[i].data.u64 >> 32;
			ssize_t len =
			    read((int)(uint32_t)events[i].data.u64, in, FAN_IN);

			if (len <= 0)
				fan_die("connection lost");
			if (has[number] ||
			    !memmem(in, (size_t)len, want, strlen(want)))
				continue;
			has[number] = true;
			when_ns[had++] = tally_clock_mono_ns();
		}
	}
	free(has);
}

static void fan_connect(struct fan *f)
{
	f->conn.stream = 0;
	if (!proto_open(&f->conn, f->address) ||
	    (f->proto->greet && !f->proto->greet(&f->conn)))
		fan_die(f->address);
}

/* Send text or, if that is NULL, the operation. */
static void fan_send(
    struct fan *f, const char *text, enum proto_op op, uint64_t key)
{
	static uint8_t out[PROTO_REQUEST_MAX];
	uint32_t id;

	if (!(text ? proto_write(&f->conn, text, strlen(text))
		   : proto_write(&f->conn, out,
			 f->proto->request(&f->conn, op, key, out, &id))))
		fan_die("write");
}

static void fan_open(struct fan *f)
{
	int64_t *when_ns = tally_alloc(f->count * sizeof(*when_ns));

	for (uint64_t i = 0; i < f->count; i++) {
		struct epoll_event e = {.events = EPOLLIN};

		fan_connect(f);
		e.data.u64 = i << 32 | (uint32_t)f->conn.fd;
		(void)epoll_ctl(f->epoll, EPOLL_CTL_ADD, f->conn.fd, &e);
		fan_send(f, f->w->subscribe, PROTO_WATCH,
		    (uint64_t)getpid() << 32 | i);
	}
	fan_wait(f, f->w->is_in, when_ns);
	free(when_ns);
}

static int fan_compare(const void *a, const void *b)
{
	const int64_t *x = a, *y = b;

	return (*x > *y) - (*x < *y);
}

static void fan_print(int64_t *ns, size_t count, unsigned percent)
{
	qsort(ns, count, sizeof(*ns), fan_compare);
	(void)printf("%lld ", (long long)ns[count * percent / 100] / 1000);
}

static void fan_run(struct fan *f, unsigned nevents)
{
	const size_t total = (size_t)nevents * f->count;
	int64_t *each = tally_alloc(total * sizeof(*each));
	int64_t *all = tally_alloc(nevents * sizeof(*all));

	fan_connect(f);
	for (unsigned i = 0; i < nevents; i++) {
		int64_t *took = each + (size_t)i * f->count;
		const int64_t begin = tally_clock_mono_ns();
		uint32_t id;
		bool ok = false;

		fan_send(f, f->w->publish, PROTO_COUNT_SET, i);
		fan_wait(f, f->w->event, took);
		while (!f->proto->take(&f->conn, &id, &ok))
			if (proto_read(&f->conn) <= 0)
				fan_die("no response");
		if (!ok)
			fan_die("the event was refused");
		for (unsigned k = 0; k < f->count; k++)
			took[k] -= begin;
		all[i] = took[f->count - 1];
	}
	fan_print(all, nevents, 50);
	fan_print(each, total, 50);
	fan_print(each, total, 99);
	free(all);
	free(each);
}

/* Discard what arrives until standard input ends. */
static void fan_hold(const struct fan *f)
{
	struct epoll_event events[FAN_EVENTS] = {{.events = EPOLLIN}};
	char in[FAN_IN];
	struct stat st;

	if (fstat(0, &st) || !S_ISFIFO(st.st_mode) ||
	    epoll_ctl(f->epoll, EPOLL_CTL_ADD, 0, events))
		return;
	for (;;) {
		int n = epoll_wait(f->epoll, events, FAN_EVENTS, -1);

		for (int i = 0; i < n; i++) {
			const int fd = (int)(uint32_t)events[i].data.u64;

			if (!fd)
				return;
			if (read(fd, in, FAN_IN) <= 0)
				fan_die("connection lost");
		}
	}
}

int main(int argc, char **argv)
{
	static struct fan f;
	struct rlimit files;
	long before, after;
	bool is_tally;

	if (argc != 7 || !(f.proto = proto_find(argv[2]))) {
		(void)fprintf(stderr, "usage: fan ADDRESS PROTOCOL topic|watch "
				      "COUNT EVENTS PID\n");
		return 2;
	}
	if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
		files.rlim_cur = files.rlim_max;
		(void)setrlimit(RLIMIT_NOFILE, &files);
	}
	is_tally = strcmp(argv[2], "tally") == 0;
	if (strcmp(argv[3], "watch") == 0)
		f.w = is_tally ? &fan_tally_watch : &fan_etcd_watch;
	else
		f.w = is_tally ? &fan_tally : &fan_redis;
	f.address = argv[1];
	f.count = (unsigned)strtoul(argv[4], NULL, 10);
	f.epoll = epoll_create1(EPOLL_CLOEXEC);
	before = fan_rss_kib(argv[6]);
	fan_open(&f);
	after = fan_rss_kib(argv[6]);
	fan_run(&f, (unsigned)strtoul(argv[5], NULL, 10));
	(void)printf("%.1f\n", (double)(after - before) / f.count);
	(void)fflush(stdout);
	fan_hold(&f);
	return 0;
}
