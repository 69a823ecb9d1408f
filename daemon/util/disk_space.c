// SPDX-License-Identifier: Apache-2.0
/* Disk-full detection with hysteresis. */
#include <config.h>

#include "daemon/util/disk_space.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/param.h>
#include <sys/stat.h>

#include "base/file.h"

enum {
	SPACE_BLOCK = 512, /* unit of st_blocks, see stat(2) */
	SPACE_MARGIN = 64, /* hysteresis is need / SPACE_MARGIN */
	SPACE_MANY = 2,    /* above this * need, ignore fragmentation */
	SPACE_MIB = 1 << 20,
	SPACE_ALLOWANCE_MIN = 1 << 20, /* until the disk is full */
};

static uint64_t excess(uint64_t bytes, uint64_t limit)
{
	return bytes - MIN(bytes, limit);
}

/* Return the bytes that may be written before the disk would count as full. */
static uint64_t disk_space_allowance(const struct disk_space *s, uint64_t need,
    const struct disk_space_now *now, uint64_t avail)
{
	uint64_t bytes = excess(avail + now->reusable, need);

	if (s->max_live)
		bytes = MAX(excess(s->max_live, now->live),
		    excess(now->reusable, SPACE_MANY * need));
	bytes = MIN(bytes, now->map_free);
	return MAX(
	    MIN(bytes, excess(now->free, need / 4 + DISK_SPACE_SEGMENT_BYTES)),
	    SPACE_ALLOWANCE_MIN);
}

/* Return the bytes to free so that need is met once the log and the reserve
 * (half of need) have their full sizes, rounded up with a margin. The little
 * that is free is ignored, since whatever filled the disk may yet take it. */
static uint64_t disk_space_missing(
    uint64_t need, const struct disk_space_now *now)
{
	const uint64_t log = excess(DISK_SPACE_LOG_BYTES, now->log);

	return ((need + need / 2 + log) / SPACE_MIB + 2) * SPACE_MIB;
}

void disk_space_update(
    struct disk_space *s, uint64_t min_free, const struct disk_space_now *now)
{
	const uint64_t need = MAX(min_free, DISK_SPACE_SEGMENT_BYTES);
	uint64_t quarter = need / 4, avail = now->free + now->log + now->copy;
	const uint64_t live = MAX(now->live, 1);
	uint64_t margin = s->is_full ? need / SPACE_MARGIN : 0;

	avail -= MIN(avail, DISK_SPACE_LOG_BYTES);
	if (avail >= need) {
		s->max_live = 0;
	} else if (s->max_live ? avail + quarter <= s->low_avail
			       : avail < 3 * quarter) {
		s->max_live = live;
		s->low_avail = avail;
	}
	if (now->free < quarter || !now->map_free)
		s->is_full = true;
	else if (s->max_live)
		s->is_full = live + margin >= s->max_live &&
			     now->reusable < SPACE_MANY * need;
	else
		s->is_full = avail + now->reusable < need + margin;
	s->missing = now->free < quarter ? disk_space_missing(need, now) : 0;
	s->allowance =
	    s->is_full ? 0 : disk_space_allowance(s, need, now, avail);
}

uint64_t disk_space_of_files(const char *dir)
{
	DIR *d = opendir(dir);
	uint64_t bytes = 0;
	struct dirent *e;
	struct stat st;

	if (!d)
		return 0;
	while ((e = readdir(d)))
		if (fstatat(dirfd(d), e->d_name, &st, AT_SYMLINK_NOFOLLOW) ==
			0 &&
		    S_ISREG(st.st_mode))
			bytes += (uint64_t)st.st_blocks * SPACE_BLOCK;
	(void)closedir(d);
	return bytes;
}

uint64_t disk_space_used(const char *dir)
{
	struct tally_disk disk;

	(void)tally_file_space(dir, &disk, NULL);
	return disk.used_bytes;
}
