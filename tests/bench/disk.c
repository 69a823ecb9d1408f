// SPDX-License-Identifier: Apache-2.0
/* Measure the disk's baseline: sequential 4 KiB writes with O_DIRECT, each
 * followed by fdatasync.
 *
 * usage: disk FILE SECONDS
 * output: writes/s p50_us p99_us 0 */
#include <config.h>

#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"

enum { DISK_BLOCK = 4096, DISK_BLOCKS = 2048, DISK_SAMPLES = 1 << 20 };

static int disk_compare(const void *a, const void *b)
{
	const uint32_t *x = a, *y = b;

	return (*x > *y) - (*x < *y);
}

int main(int argc, char **argv)
{
	uint32_t *us = tally_alloc(DISK_SAMPLES * sizeof(*us));
	double seconds, past = 0;
	int64_t start, one;
	void *block;
	size_t n = 0;
	int fd;

	if (argc != 3) {
		(void)fprintf(stderr, "usage: disk FILE SECONDS\n");
		return 2;
	}
	seconds = strtod(argv[2], NULL);
	fd = open(argv[1], O_RDWR | O_CREAT | O_DIRECT | O_CLOEXEC, 0600);
	if (fd < 0 || posix_memalign(&block, DISK_BLOCK, DISK_BLOCK) ||
	    posix_fallocate(fd, 0, (off_t)DISK_BLOCK * DISK_BLOCKS)) {
		(void)fprintf(
		    stderr, "disk: %s: %s\n", argv[1], strerror(errno));
		return 1;
	}
	memset(block, 'x', DISK_BLOCK);
	start = tally_clock_mono_ns();
	while (past < seconds && n < DISK_SAMPLES) {
		one = tally_clock_mono_ns();
		if (pwrite(fd, block, DISK_BLOCK,
			(off_t)(n % DISK_BLOCKS) * DISK_BLOCK) != DISK_BLOCK ||
		    fdatasync(fd) < 0)
			return 1;
		us[n++] = (uint32_t)((tally_clock_mono_ns() - one) / 1000);
		past = (double)(tally_clock_mono_ns() - start) / 1e9;
	}
	qsort(us, n, sizeof(*us), disk_compare);
	(void)printf(
	    "%.0f %u %u 0\n", (double)n / past, us[n / 2], us[n * 99 / 100]);
	(void)unlink(argv[1]);
	free(us);
	free(block);
	return 0;
}
