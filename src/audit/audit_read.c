// SPDX-License-Identifier: Apache-2.0
/* Assigns positions to the files of the audit trail, and reads them. */
#include <config.h>

#include "audit/audit_read.h"
#include "audit/audit_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"

enum {
	FILES_MAX = 64, /* older ones are not shown */
	HEAD_LEN = 64,  /* includes the first line's number and time */
	ATTEMPTS = 5,   /* to open the files between two rotations */
};

struct audit_reader {
	char *dir;
	uint64_t origin; /* no position of this reader is lower */
	uint64_t resume; /* the end of the trail when it was first seen */
	/* The newest file that was seen. Rotation changes its name, so it is
	 * identified by its first bytes. */
	bool has_anchor;
	uint8_t anchor_head[HEAD_LEN];
	uint64_t anchor_position;
};

/* The open files, oldest first. */
struct trail {
	struct trail_file {
		int fd;
		uint64_t size;
		uint8_t head[HEAD_LEN];
	} files[FILES_MAX];
	size_t count;
};

static void trail_close(struct trail *t)
{
	while (t->count)
		(void)close(t->files[--t->count].fd);
}

/* Add a file, unless it was deleted or has no line yet. */
static int trail_add(
    struct trail *t, const char *path, struct tally_errmsg *msg)
{
	struct trail_file *f = &t->files[t->count];
	struct stat st;
	ssize_t n = -1;
	int err = 0;

	f->fd = open(path, O_RDONLY | O_CLOEXEC);
	if (f->fd >= 0 && fstat(f->fd, &st) == 0)
		n = pread(f->fd, f->head, HEAD_LEN, 0);
	if (n == HEAD_LEN) {
		f->size = (uint64_t)st.st_size;
		t->count++;
		return 0;
	}
	if (n < 0 && errno != ENOENT)
		err = tally_fail(msg, TALLY_EIO, "cannot read %s: %s", path,
		    strerror(errno));
	if (f->fd >= 0)
		(void)close(f->fd);
	return err;
}

static bool has_same_files(
    const char *dir, const uint64_t *before, size_t count)
{
	uint64_t *after = NULL;
	size_t count_after = 0;
	bool is_same =
	    !audit_files(dir, &after, &count_after) && count == count_after;

	if (is_same && count)
		is_same = memcmp(before, after, count * sizeof(*after)) == 0;
	free(after);
	return is_same;
}

/* Returns TALLY_EAGAIN if the files were rotated meanwhile. */
static int trail_open(
    struct trail *t, const char *dir, struct tally_errmsg *msg)
{
	uint64_t *before = NULL;
	size_t count = 0;
	char path[AUDIT_PATH_MAX];
	int err = 0;

	if (access(dir, F_OK) && errno == ENOENT) /* auditing is disabled */
		return 0;
	if (audit_files(dir, &before, &count))
		return tally_fail(msg, TALLY_EIO, "cannot list %s", dir);
	for (size_t i = count - MIN(count, FILES_MAX); !err && i < count; i++) {
		audit_path(dir, before[i], path);
		err = trail_add(t, path, msg);
	}
	if (!err && !has_same_files(dir, before, count))
		err = tally_fail(msg, TALLY_EAGAIN,
		    "the audit trail is being rotated; try again");
	free(before);
	if (err)
		trail_close(t);
	return err;
}

/* Exclude a line that is still being written. */
static void trim_partial_line(struct trail_file *f)
{
	uint8_t last[AUDIT_LINE_MAX];
	const size_t len = (size_t)MIN(f->size, sizeof(last));
	const uint8_t *newline;

	if (pread(f->fd, last, len, (off_t)(f->size - len)) != (ssize_t)len)
		return;
	newline = memrchr(last, '\n', len);
	f->size -= newline ? (size_t)(last + len - newline - 1) : len;
}

/* Compute the trail's range from the anchor, and move that to the last file. */
static struct log_range locate(struct audit_reader *r, struct trail *t)
{
	struct log_range range = {r->origin, 0};
	bool is_anchored = !r->has_anchor;
	uint64_t size = 0;

	if (t->count)
		trim_partial_line(&t->files[t->count - 1]);
	for (size_t i = 0; i < t->count; size += t->files[i++].size) {
		if (is_anchored ||
		    memcmp(t->files[i].head, r->anchor_head, HEAD_LEN) != 0)
			continue;
		range.begin = r->anchor_position - size;
		is_anchored = true;
	}
	if (!is_anchored) /* every known file was deleted */
		range.begin = r->origin = r->resume =
		    (uint64_t)tally_clock_real_ns();
	range.end = range.begin + size;
	r->has_anchor = t->count;
	if (t->count) {
		memcpy(r->anchor_head, t->files[t->count - 1].head, HEAD_LEN);
		r->anchor_position = range.end - t->files[t->count - 1].size;
	}
	return range;
}

static int trail_read(const struct trail *t, uint64_t offset, size_t max,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	for (const struct trail_file *f = t->files;
	     max && f < t->files + t->count; f++) {
		const uint64_t skipped = MIN(offset, f->size);
		const size_t len = (size_t)MIN(max, f->size - skipped);
		uint8_t *p = len ? tally_buf_reserve(out, len) : NULL;

		if (len && (!p || pread(f->fd, p, len, (off_t)skipped) !=
				      (ssize_t)len))
			return tally_fail(msg, TALLY_EIO,
			    "cannot read the audit trail; check the disk");
		out->len += len;
		offset -= skipped;
		max -= len;
	}
	return 0;
}

int audit_reader_read(struct audit_reader *r, uint64_t *position, size_t max,
    struct tally_buf *out, struct log_range *range, struct tally_errmsg *msg)
{
	struct trail t = {.count = 0};
	int err = TALLY_EAGAIN;

	for (int i = 0; err == TALLY_EAGAIN && i < ATTEMPTS; i++)
		err = trail_open(&t, r->dir, msg);
	if (err)
		return err;
	*range = locate(r, &t);
	if (*position && *position != LOG_TAIL &&
	    (*position < MIN(r->origin, range->begin) ||
		*position > range->end))
		*position = r->resume;
	*position = log_range_clamp(*range, *position, max);
	err = trail_read(&t, *position - range->begin, max, out, msg);
	trail_close(&t);
	return err;
}

struct audit_reader *audit_reader_new(const char *dir)
{
	struct audit_reader *r = tally_new(struct audit_reader);
	struct tally_errmsg ignored; /* the first read reports it */
	struct trail t = {.count = 0};

	r->dir = tally_strdup(dir);
	r->origin = r->resume = (uint64_t)tally_clock_real_ns();
	if (trail_open(&t, dir, &ignored) == 0)
		r->resume = locate(r, &t).end;
	trail_close(&t);
	return r;
}

void audit_reader_free(struct audit_reader *r)
{
	if (r)
		free(r->dir);
	free(r);
}
