// SPDX-License-Identifier: Apache-2.0
/* Measure replication lag: the time from the acknowledgement of a write on one
 * node until a local read on another node returns it, including one round trip.
 *
 * usage: lag WRITE-SOURCE READ-SOURCE SECONDS
 * output: samples p50_us p99_us max_us */
#include <config.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/mem.h"
#include "client/tally.h"

enum { LAG_MAX = 1 << 20 };

static _Noreturn void lag_die(const char *what)
{
	(void)fprintf(stderr, "lag: %s\n", what);
	exit(1);
}

static int lag_compare(const void *a, const void *b)
{
	const uint32_t *x = a, *y = b;

	return (*x > *y) - (*x < *y);
}

static uint32_t lag_once(struct tally *to, struct tally *from, uint64_t n)
{
	struct tally_errmsg msg = {""};
	struct tally_buf out;
	tally_nsec acked;
	uint64_t revision;
	char value[32];

	(void)snprintf(value, sizeof(value), "%" PRIu64, n);
	if (tally_set(to, tally_bytes_str("bench/lag"), tally_bytes_str(value),
		0, &revision, &msg))
		lag_die(msg.text);
	acked = tally_clock_mono_ns();
	tally_note_revision(from, revision);
	tally_buf_init(&out, sizeof(value));
	if (tally_get(from, tally_bytes_str("bench/lag"), &out, NULL, &msg))
		lag_die(msg.text);
	if (!tally_bytes_eq(tally_buf_bytes(&out), tally_bytes_str(value)))
		lag_die("read a stale value");
	tally_buf_fini(&out);
	return (uint32_t)((tally_clock_mono_ns() - acked) / 1000);
}

int main(int argc, char **argv)
{
	struct tally_opts to_opts = {.source = argc == 4 ? argv[1] : NULL};
	struct tally_opts from_opts = {.source = argc == 4 ? argv[2] : NULL};
	struct tally_errmsg msg = {""};
	struct tally *to, *from;
	uint32_t *us = tally_alloc(LAG_MAX * sizeof(*us));
	size_t n = 0;
	tally_msec end;

	if (argc != 4)
		lag_die("usage: lag WRITE-SOURCE READ-SOURCE SECONDS");
	if (tally_open(&to_opts, &to, &msg) ||
	    tally_open(&from_opts, &from, &msg))
		lag_die(msg.text);
	end =
	    tally_clock_mono_ms() + (tally_msec)(strtod(argv[3], NULL) * 1000);
	while (tally_clock_mono_ms() < end && n < LAG_MAX) {
		us[n] = lag_once(to, from, n);
		n++;
	}
	if (n == 0)
		lag_die("no samples; increase SECONDS");
	qsort(us, n, sizeof(*us), lag_compare);
	(void)printf(
	    "%zu %u %u %u\n", n, us[n / 2], us[n * 99 / 100], us[n - 1]);
	tally_close(to);
	tally_close(from);
	free(us);
	return 0;
}
