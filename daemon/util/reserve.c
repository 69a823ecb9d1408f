// SPDX-License-Identifier: Apache-2.0
/* Allocates and releases the ballast file. */
#include <config.h>

#include "daemon/util/reserve.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"

/* Bytes retained after a release, so that the daemon can start on a completely
 * full disk. */
enum { RESERVE_LAST = 64 << 10 };

struct reserve {
	char *dir;
	char *path;
	uint64_t bytes;
	pthread_mutex_t lock;
	uint64_t held; /* the size of the file */
};

static uint64_t reserve_disk_free(const struct reserve *r)
{
	struct tally_disk disk;

	return tally_file_space(r->dir, &disk, NULL) ? 0 : disk.free_bytes;
}

static uint64_t reserve_last(const struct reserve *r)
{
	return MIN(r->bytes, RESERVE_LAST);
}

/* Resize the file, with the lock held. The next check retries a failure. */
static void reserve_set(struct reserve *r, uint64_t bytes)
{
	int fd = open(r->path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);

	if (fd < 0)
		return;
	if (r->held < bytes && posix_fallocate(fd, 0, (off_t)bytes) == 0)
		r->held = bytes;
	if (ftruncate(fd, (off_t)MIN(r->held, bytes)) == 0)
		r->held = MIN(r->held, bytes);
	(void)close(fd);
}

struct reserve *reserve_new(const char *data_dir, uint64_t bytes)
{
	struct reserve *r = tally_new(struct reserve);
	struct stat st;

	r->dir = tally_strdup(data_dir);
	r->path = tally_format("%s/reserve", data_dir);
	r->bytes = bytes;
	(void)pthread_mutex_init(&r->lock, NULL);
	if (stat(r->path, &st) == 0)
		r->held = (uint64_t)st.st_size;
	if (reserve_disk_free(r) < RESERVE_LAST && unlink(r->path) == 0)
		r->held = 0;
	(void)reserve_check(r, true);
	return r;
}

void reserve_free(struct reserve *r)
{
	if (!r)
		return;
	(void)pthread_mutex_destroy(&r->lock);
	free(r->dir);
	free(r->path);
	free(r);
}

void reserve_release(struct reserve *r)
{
	uint64_t held;

	pthread_mutex_lock(&r->lock);
	held = r->held;
	if (held > reserve_last(r))
		reserve_set(r, reserve_last(r));
	if (r->held < held)
		tally_log(TALLY_LOG_WARN,
		    "disk nearly full, releasing reserved space",
		    F_STR("file", r->path), F_U64("bytes", held), F_END);
	pthread_mutex_unlock(&r->lock);
}

uint64_t reserve_check(struct reserve *r, bool may_make)
{
	uint64_t avail = reserve_disk_free(r);

	if (avail < r->bytes / 2)
		reserve_release(r);
	pthread_mutex_lock(&r->lock);
	if (r->held > r->bytes ||
	    (may_make && r->held < r->bytes && avail / 3 > r->bytes))
		reserve_set(r, r->bytes);
	else if (r->held < reserve_last(r) && avail / 3 > reserve_last(r))
		reserve_set(r, reserve_last(r));
	pthread_mutex_unlock(&r->lock);
	return avail;
}
