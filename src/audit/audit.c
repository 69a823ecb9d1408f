// SPDX-License-Identifier: Apache-2.0
/* Appends to and rotates the audit trail. */
#include <config.h>

#include "audit/audit.h"
#include "audit/audit_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <pthread.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "wire/text.h"
#include "base/thread.h"

enum {
	AUDIT_WAITING_MAX = 16 << 20, /* bytes buffered if the disk stalls */
	AUDIT_BATCH_BYTES = 1 << 16,
	AUDIT_WAIT_MS = 100, /* maximum delay of a partial batch */
};

struct audit {
	char *dir;
	uint64_t max_bytes;
	uint64_t min_free_bytes;
	/* Owned by the producer. */
	uint64_t size;  /* current file, including buffered lines */
	uint64_t first; /* sequence number of its first line */
	uint64_t n;     /* last sequence number */
	uint8_t chain[AUDIT_HASH_LEN];
	struct tally_buf line; /* line under construction */

	pthread_t thread; /* writer; owns fd and is_failing */
	bool started;
	int fd;
	bool is_failing;

	pthread_mutex_t lock; /* protects the fields below */
	pthread_cond_t wake;
	struct tally_buf out; /* complete lines */
	size_t cut;           /* rotate at this offset in out; 0 = none */
	uint64_t cut_first;   /* first line of the file to rotate */
	bool stop;
};

/* --- Writer thread */

/* Log a write failure once. The node continues to serve, and audit_verify()
 * reports the gap. */
static void audit_fail(struct audit *a, const char *what, int sys)
{
	if (!a->is_failing)
		tally_log(TALLY_LOG_ERROR, "the audit trail has a gap",
		    F_STR("what", what), F_STR("error", strerror(sys)), F_END);
	a->is_failing = true;
}

/* Delete the oldest files until the total is at most max_bytes. */
static void audit_trim(struct audit *a, uint64_t max_bytes)
{
	uint64_t *files = NULL, all = 0;
	char path[AUDIT_PATH_MAX];
	struct stat st;
	size_t n = 0;

	if (audit_files(a->dir, &files, &n))
		return;
	for (size_t i = n; i > 0; i--) {
		audit_path(a->dir, files[i - 1], path);
		if (stat(path, &st) == 0)
			all += (uint64_t)st.st_size;
		if (all > max_bytes && files[i - 1] != UINT64_MAX)
			(void)unlink(path);
	}
	free(files);
}

/* The last free space is reserved for delete operations. */
static bool audit_is_low(const struct audit *a)
{
	struct statvfs st;

	return fstatvfs(a->fd, &st) == 0 &&
	       (uint64_t)st.f_bavail * st.f_frsize < a->min_free_bytes;
}

static int audit_open_file(struct audit *a)
{
	char path[AUDIT_PATH_MAX];

	audit_path(a->dir, UINT64_MAX, path);
	a->fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
	return a->fd < 0 ? TALLY_EIO : 0;
}

static void audit_write(struct audit *a, const uint8_t *p, size_t len)
{
	if (a->fd < 0 && audit_open_file(a)) {
		audit_fail(a, "open", errno);
		return;
	}
	if (audit_is_low(a))
		audit_trim(a, a->max_bytes / 2);
	if (audit_is_low(a)) {
		audit_fail(a, "the disk is nearly full", ENOSPC);
		return;
	}
	while (len) {
		ssize_t n = write(a->fd, p, len);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0) {
			audit_fail(a, "write", errno);
			return;
		}
		p += n;
		len -= (size_t)n;
		a->is_failing = false;
	}
}

static void audit_rotate(struct audit *a, uint64_t first)
{
	char from[AUDIT_PATH_MAX], to[AUDIT_PATH_MAX];

	audit_path(a->dir, UINT64_MAX, from);
	audit_path(a->dir, first, to);
	if (fdatasync(a->fd) < 0 || rename(from, to) < 0)
		audit_fail(a, "rotate", errno);
	(void)close(a->fd);
	if (audit_open_file(a))
		audit_fail(a, "open", errno);
	audit_trim(a, a->max_bytes);
}

/* Wait for a full batch, the batch timeout or shutdown. */
static void audit_wait(struct audit *a)
{
	tally_nsec until;

	while (!a->out.len && !a->stop)
		(void)pthread_cond_wait(&a->wake, &a->lock);
	until = tally_clock_mono_ns() + AUDIT_WAIT_MS * NS_PER_MS;
	while (!a->stop && a->out.len < AUDIT_BATCH_BYTES)
		if (!tally_cond_wait_until(&a->wake, &a->lock, until))
			break;
}

static void *audit_main(void *arg)
{
	struct audit *a = arg;
	struct tally_buf out;
	uint64_t first;
	bool stop = false;
	size_t cut;

	while (!stop) {
		(void)pthread_mutex_lock(&a->lock);
		audit_wait(a);
		out = a->out;
		cut = a->cut;
		first = a->cut_first;
		stop = a->stop;
		tally_buf_init(&a->out, AUDIT_WAITING_MAX);
		a->cut = 0;
		(void)pthread_mutex_unlock(&a->lock);
		audit_write(a, out.p, cut ? cut : out.len);
		if (cut) {
			audit_rotate(a, first);
			audit_write(a, out.p + cut, out.len - cut);
		}
		tally_buf_fini(&out);
	}
	(void)fdatasync(a->fd);
	return NULL;
}

/* --- Producer */

struct tally_buf *audit_begin(struct audit *a, const char *event)
{
	char when[32];

	tally_clock_rfc3339(tally_clock_real_ns(), when);
	tally_buf_reset(&a->line);
	tally_buf_printf(&a->line,
	    "{\"n\":%" PRIu64 ",\"time\":\"%s\",\"event\":\"%s\"", a->n + 1,
	    when, event);
	return &a->line;
}

static void audit_put(struct audit *a, bool is_first)
{
	char hex[AUDIT_HEX_LEN + 1];
	size_t before;

	audit_chain_hash(a->chain, tally_buf_bytes(&a->line), a->chain);
	(void)sodium_bin2hex(hex, sizeof(hex), a->chain, sizeof(a->chain));
	a->n++;
	a->size += a->line.len + sizeof(AUDIT_CHAIN) + AUDIT_HEX_LEN + 2;
	(void)pthread_mutex_lock(&a->lock);
	before = a->out.len;
	if (is_first) {
		a->cut = before;
		a->cut_first = a->first;
	}
	tally_buf_put(&a->out, a->line.p, a->line.len);
	tally_buf_printf(&a->out, AUDIT_CHAIN "%s\"}\n", hex);
	if (a->out.err) { /* buffer full: drop the line */
		a->out.len = before;
		a->out.err = 0;
	}
	/* Waking the writer costs more than formatting a line, so batch. */
	if (!before || a->out.len >= AUDIT_BATCH_BYTES)
		(void)pthread_cond_signal(&a->wake);
	(void)pthread_mutex_unlock(&a->lock);
}

/* Start a file with a header that repeats the previous chain hash. */
static void audit_head(struct audit *a, bool is_next)
{
	char hex[AUDIT_HEX_LEN + 1];
	struct tally_buf *line = audit_begin(a, "file");

	(void)sodium_bin2hex(hex, sizeof(hex), a->chain, sizeof(a->chain));
	tally_buf_printf(line, ",\"before\":\"%s\"", hex);
	a->size = 0;
	audit_put(a, is_next);
	a->first = a->n;
}

static bool audit_is_full(struct audit *a)
{
	bool is;

	(void)pthread_mutex_lock(&a->lock);
	is = a->size > a->max_bytes / AUDIT_FILES && !a->cut && a->out.len;
	(void)pthread_mutex_unlock(&a->lock);
	return is;
}

void audit_end(struct audit *a)
{
	if (a->line.err) /* should not happen: names are bounded */
		tally_log(TALLY_LOG_ERROR, "audit record dropped",
		    F_ERR(a->line.err), F_END);
	else
		audit_put(a, false);
	if (audit_is_full(a))
		audit_head(a, true);
}

/* --- Startup and shutdown */

/* Find the last complete line and its end offset. Any bytes after it are a torn
 * write. */
static bool audit_last(int fd, uint64_t size, struct audit_line *out,
    uint64_t *out_end, struct tally_buf *scratch)
{
	size_t len = size < 2 * AUDIT_LINE_MAX ? size : 2 * AUDIT_LINE_MAX;
	uint8_t *p = tally_buf_room(scratch, len), *end, *begin;

	if (!p || pread(fd, p, len, (off_t)(size - len)) != (ssize_t)len)
		return false;
	end = memrchr(p, '\n', len);
	if (!end)
		return false;
	begin = memrchr(p, '\n', (size_t)(end - p));
	begin = begin ? begin + 1 : p;
	*out_end = size - len + (uint64_t)(end - p) + 1;
	return audit_parse(tally_bytes(begin, (size_t)(end - begin)), out);
}

/* Return the first line's sequence number, which names the rotated file. */
static uint64_t audit_first(int fd, struct tally_buf *scratch)
{
	struct audit_line first = {0};
	uint8_t *p, *end;
	ssize_t len;

	tally_buf_reset(scratch);
	p = tally_buf_room(scratch, AUDIT_LINE_MAX);
	len = p ? pread(fd, p, AUDIT_LINE_MAX, 0) : 0;
	end = len > 0 ? memchr(p, '\n', (size_t)len) : NULL;
	return end && audit_parse(tally_bytes(p, (size_t)(end - p)), &first)
		   ? first.n
		   : 0;
}

/* The current file is empty: resume the chain from the newest rotated file, if
 * any. */
static void audit_resume_rotated(struct audit *a)
{
	uint64_t *files = NULL, end;
	char path[AUDIT_PATH_MAX];
	struct audit_line last;
	struct tally_buf scratch;
	struct stat st;
	size_t n = 0;
	int fd;

	if (audit_files(a->dir, &files, &n))
		return;
	while (n && files[n - 1] == UINT64_MAX)
		n--;
	if (n) {
		audit_path(a->dir, files[n - 1], path);
		tally_buf_init(&scratch, 2 * AUDIT_LINE_MAX);
		fd = open(path, O_RDONLY | O_CLOEXEC);
		if (fd >= 0 && fstat(fd, &st) == 0 &&
		    audit_last(
			fd, (uint64_t)st.st_size, &last, &end, &scratch)) {
			a->n = last.n;
			memcpy(a->chain, last.chain, sizeof(a->chain));
		} else { /* Skip past all earlier sequence numbers. */
			a->n = (uint64_t)(tally_clock_real_ns() / NS_PER_MS);
		}
		if (fd >= 0)
			(void)close(fd);
		tally_buf_fini(&scratch);
	}
	free(files);
}

static int audit_resume(struct audit *a, struct tally_errmsg *msg)
{
	char path[AUDIT_PATH_MAX], aside[AUDIT_PATH_MAX + 8];
	struct audit_line last;
	struct tally_buf scratch;
	struct stat st;
	uint64_t end = 0;
	int fd, err = 0;

	audit_path(a->dir, UINT64_MAX, path);
	fd = open(path, O_RDWR | O_CLOEXEC);
	if (fd < 0 && errno != ENOENT)
		return TALLY_EIO;
	if (fd < 0 || (fstat(fd, &st) == 0 && st.st_size == 0)) {
		if (fd >= 0)
			(void)close(fd);
		audit_resume_rotated(a);
		return 0;
	}
	tally_buf_init(&scratch, 2 * AUDIT_LINE_MAX);
	if (fstat(fd, &st) == 0 &&
	    audit_last(fd, (uint64_t)st.st_size, &last, &end, &scratch)) {
		a->n = last.n;
		a->first = audit_first(fd, &scratch);
		memcpy(a->chain, last.chain, sizeof(a->chain));
		a->size = end;
		if (ftruncate(fd, (off_t)end) < 0)
			err = TALLY_EIO;
	} else {
		(void)snprintf(aside, sizeof(aside), "%s.damaged", path);
		tally_log(TALLY_LOG_ERROR,
		    "audit trail is corrupt; starting a new one",
		    F_STR("saved_as", aside), F_END);
		if (rename(path, aside) < 0)
			err = TALLY_EIO;
		/* Skip past all earlier sequence numbers. */
		a->n = (uint64_t)(tally_clock_real_ns() / NS_PER_MS);
	}
	tally_buf_fini(&scratch);
	(void)close(fd);
	return err ? tally_fail(msg, err, "%s: %s", path, strerror(errno)) : 0;
}

int audit_open(const char *dir, uint64_t max_bytes, uint64_t min_free_bytes,
    struct audit **out, struct tally_errmsg *msg)
{
	struct audit *a = tally_new(struct audit);
	int err = 0;

	a->fd = -1;
	a->dir = tally_strdup(dir);
	a->max_bytes = max_bytes;
	a->min_free_bytes = min_free_bytes;
	(void)pthread_mutex_init(&a->lock, NULL);
	tally_cond_init(&a->wake);
	tally_buf_init(&a->out, AUDIT_WAITING_MAX);
	tally_buf_init(
	    &a->line, AUDIT_LINE_MAX - sizeof(AUDIT_CHAIN) - AUDIT_HEX_LEN - 3);
	if (mkdir(dir, 0700) < 0 && errno != EEXIST)
		err = TALLY_EIO;
	if (!err)
		err = audit_resume(a, msg);
	if (!err)
		err = audit_open_file(a);
	if (!err)
		err = tally_thread_start(&a->thread, "audit", audit_main, a);
	a->started = !err;
	if (err) {
		audit_close(a);
		return *msg->text ? err
				  : tally_fail(msg, err, "%s: %s", dir,
					strerror(errno));
	}
	if (!a->size)
		audit_head(a, false);
	*out = a;
	return 0;
}

void audit_close(struct audit *a)
{
	if (!a)
		return;
	(void)pthread_mutex_lock(&a->lock);
	a->stop = true;
	(void)pthread_cond_signal(&a->wake);
	(void)pthread_mutex_unlock(&a->lock);
	if (a->started)
		(void)pthread_join(a->thread, NULL);
	if (a->fd >= 0)
		(void)close(a->fd);
	(void)pthread_cond_destroy(&a->wake);
	(void)pthread_mutex_destroy(&a->lock);
	tally_buf_fini(&a->out);
	tally_buf_fini(&a->line);
	free(a->dir);
	free(a);
}
