// SPDX-License-Identifier: Apache-2.0
/* Appends to and rotates the audit trail. */
#include <config.h>

#include "audit/audit.h"
#include "audit/audit_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/redact.h"
#include "base/thread.h"

enum {
	AUDIT_WAITING_MAX = 16 << 20, /* bytes buffered if the disk stalls */
	AUDIT_BATCH_BYTES = 1 << 16,
	AUDIT_WAIT_MS = 100, /* maximum delay of a partial batch */
	AUDIT_SYNC_MS = 1000,
	/* Repeat an unchanged anchor, since the store may have been replaced,
	 * or have been full when a delayed anchor was due.
	 */
	AUDIT_REPEAT_MS = 10000,
};

struct audit {
	char *dir;
	struct audit_opts opts;
	/* Owned by the producer. */
	uint64_t size;  /* current file, including buffered lines */
	uint64_t first; /* sequence number of its first line */
	uint64_t n;     /* last sequence number */
	uint8_t chain[AUDIT_HASH_LEN];
	struct tally_buf line;   /* line under construction */
	struct json_writer json; /* appends to line */
	char crashed[32]; /* time of the last line at startup, unless it was
			     "stop" */

	pthread_t thread; /* writer; owns the fields up to the lock */
	bool started;
	int fd;
	bool is_failing;
	uint64_t file_first;         /* first line of fd */
	struct audit_anchor written; /* `first` is unused */
	struct audit_anchor anchor;  /* what has been synced */
	bool is_anchored;            /* on_anchor has accepted that */
	tally_nsec synced_ns;
	_Atomic tally_nsec discarded_ns; /* see audit_discarded_ns */

	pthread_mutex_t lock; /* protects the fields below */
	pthread_cond_t wake;
	struct tally_buf out;    /* complete lines */
	size_t cut;              /* rotate at this offset in out; 0 = none */
	uint64_t cut_first;      /* first line of the file to rotate */
	uint64_t cut_next;       /* first line of the next file */
	struct audit_anchor tip; /* the last line in out */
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

/* Make the written lines durable, and only then anchor them. */
static void audit_sync(struct audit *a, bool is_urgent)
{
	if (a->written.last != a->anchor.last && fdatasync(a->fd) == 0) {
		a->written.first = a->anchor.first;
		a->anchor = a->written;
	}
	a->is_anchored =
	    !a->opts.on_anchor || !a->anchor.last ||
	    a->opts.on_anchor(&a->anchor, is_urgent, a->opts.arg) == 0;
	a->synced_ns = tally_clock_mono_ns();
}

/* Delete the oldest files until the total is at most max_bytes. */
static void audit_trim(struct audit *a, uint64_t max_bytes)
{
	uint64_t *files = NULL, all = 0;
	char path[AUDIT_PATH_MAX];
	struct stat st;
	size_t n = 0, old;

	if (audit_files(a->dir, &files, &n))
		return;
	for (old = n; old > 0; old--) {
		audit_path(a->dir, files[old - 1], path);
		if (stat(path, &st) == 0)
			all += (uint64_t)st.st_size;
		if (all > max_bytes && files[old - 1] != UINT64_MAX)
			break;
	}
	if (old) { /* the anchor must release the files first */
		a->anchor.first = old < n && files[old] != UINT64_MAX
				      ? files[old]
				      : a->file_first;
		audit_sync(a, true);
	}
	for (size_t i = 0; i < old; i++) {
		audit_path(a->dir, files[i], path);
		if (stat(path, &st) == 0)
			a->discarded_ns =
			    st.st_mtim.tv_sec * NS_PER_S + st.st_mtim.tv_nsec;
		(void)unlink(path);
	}
	free(files);
}

/* The last free space is reserved for delete operations. */
static bool audit_is_low(const struct audit *a)
{
	return tally_file_free_bytes(a->dir) < a->opts.min_free_bytes;
}

static int audit_open_file(struct audit *a)
{
	char path[AUDIT_PATH_MAX];

	audit_path(a->dir, UINT64_MAX, path);
	a->fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
	return a->fd < 0 || tally_file_sync_dir(a->dir) ? TALLY_EIO : 0;
}

static void audit_write(struct audit *a, const uint8_t *p, size_t len)
{
	if (a->fd < 0 && audit_open_file(a)) {
		audit_fail(a, "open", errno);
		return;
	}
	if (audit_is_low(a))
		audit_trim(a, a->opts.max_bytes / 2);
	if (audit_is_low(a)) {
		audit_fail(a, "the disk is nearly full", ENOSPC);
		return;
	}
	if (tally_file_write(a->fd, tally_bytes(p, len)))
		audit_fail(a, "write", errno);
	else if (len)
		a->is_failing = false;
}

static void audit_rotate(struct audit *a, uint64_t first, uint64_t next)
{
	char from[AUDIT_PATH_MAX], to[AUDIT_PATH_MAX];

	audit_path(a->dir, UINT64_MAX, from);
	audit_path(a->dir, first, to);
	if (fdatasync(a->fd) < 0 || rename(from, to) < 0)
		audit_fail(a, "rotate", errno);
	(void)close(a->fd);
	a->file_first = next;
	if (audit_open_file(a))
		audit_fail(a, "open", errno);
	audit_trim(a, a->opts.max_bytes);
}

static tally_nsec audit_sync_due(const struct audit *a)
{
	const bool is_current =
	    a->is_anchored && a->written.last == a->anchor.last;

	return a->synced_ns +
	       (tally_nsec)(is_current ? AUDIT_REPEAT_MS : AUDIT_SYNC_MS) *
		   NS_PER_MS;
}

/* Wait for a full batch, the batch timeout, the next sync or shutdown. */
static void audit_wait(struct audit *a)
{
	tally_nsec until;

	while (!a->out.len && !a->stop)
		if (!tally_cond_wait_until(
			&a->wake, &a->lock, audit_sync_due(a)))
			return;
	until = tally_clock_mono_ns() + AUDIT_WAIT_MS * NS_PER_MS;
	while (!a->stop && a->out.len < AUDIT_BATCH_BYTES)
		if (!tally_cond_wait_until(&a->wake, &a->lock, until))
			break;
}

static void *audit_main(void *arg)
{
	struct audit *a = arg;
	struct tally_buf out;
	struct audit_anchor tip;
	uint64_t first, next;
	bool stop = false;
	size_t cut;

	while (!stop) {
		(void)pthread_mutex_lock(&a->lock);
		audit_wait(a);
		out = a->out;
		cut = a->cut;
		first = a->cut_first;
		next = a->cut_next;
		tip = a->tip;
		stop = a->stop;
		tally_buf_init(&a->out, AUDIT_WAITING_MAX);
		a->cut = 0;
		(void)pthread_mutex_unlock(&a->lock);
		if (out.len)
			audit_write(a, out.p, cut ? cut : out.len);
		if (cut) {
			audit_rotate(a, first, next);
			audit_write(a, out.p + cut, out.len - cut);
		}
		if (out.len && !a->is_failing)
			a->written = tip;
		tally_buf_fini(&out);
		if (stop || tally_clock_mono_ns() >= audit_sync_due(a))
			audit_sync(a, stop);
	}
	return NULL;
}

/* --- Producer */

struct json_writer *audit_begin(struct audit *a, const char *event)
{
	tally_buf_reset(&a->line);
	json_begin(&a->json, &a->line);
	json_u64(&a->json, "n", a->n + 1);
	json_time(&a->json, "timestamp", tally_clock_real_ns());
	json_str(&a->json, "event", event);
	return &a->json;
}

static void audit_put(struct audit *a, bool is_first)
{
	struct json_writer end = a->json;
	size_t before;

	a->line.len = tally_redact((char *)a->line.p, a->line.len);
	audit_chain_hash(a->chain, tally_buf_bytes(&a->line), a->chain);
	a->n++;
	a->size += a->line.len + sizeof(AUDIT_CHAIN) + AUDIT_HEX_LEN + 2;
	(void)pthread_mutex_lock(&a->lock);
	before = a->out.len;
	if (is_first) {
		a->cut = before;
		a->cut_first = a->first;
		a->cut_next = a->n;
	}
	tally_buf_put(&a->out, a->line.p, a->line.len);
	end.buf = &a->out;
	json_hex(&end, "chain", tally_bytes(a->chain, sizeof(a->chain)));
	if (json_finish_line(&end)) { /* buffer full: drop the line */
		a->out.len = before;
		a->out.err = 0;
	} else {
		a->tip.last = a->n;
		memcpy(a->tip.chain, a->chain, sizeof(a->chain));
	}
	/* Waking the writer costs more than formatting a line, so batch. */
	if (!before || a->out.len >= AUDIT_BATCH_BYTES)
		(void)pthread_cond_signal(&a->wake);
	(void)pthread_mutex_unlock(&a->lock);
}

/* Start a file with a header that repeats the previous chain hash. */
static void audit_head(struct audit *a, bool is_next)
{
	json_hex(audit_begin(a, "file"), "before",
	    tally_bytes(a->chain, sizeof(a->chain)));
	a->size = 0;
	audit_put(a, is_next);
	a->first = a->n;
}

static bool audit_is_full(struct audit *a)
{
	bool is;

	(void)pthread_mutex_lock(&a->lock);
	is = a->size > a->opts.max_bytes / AUDIT_FILES && !a->cut && a->out.len;
	(void)pthread_mutex_unlock(&a->lock);
	return is;
}

size_t audit_end(struct audit *a)
{
	const size_t len = a->line.len + sizeof(AUDIT_CHAIN) + AUDIT_HEX_LEN;

	if (a->line.err) /* should not happen: names are bounded */
		tally_log(TALLY_LOG_ERROR, "audit record dropped",
		    F_ERR(a->line.err), F_END);
	else
		audit_put(a, false);
	if (audit_is_full(a))
		audit_head(a, true);
	return len;
}

tally_nsec audit_discarded_ns(struct audit *a)
{
	return a->discarded_ns;
}

/* --- Startup and shutdown */

/* Find the last complete line and its end offset. Any bytes after it are a torn
 * write. */
static bool audit_last(int fd, uint64_t size, struct audit_line *out,
    uint64_t *out_end, struct tally_buf *scratch)
{
	size_t len = size < 2 * AUDIT_LINE_MAX ? size : 2 * AUDIT_LINE_MAX;
	uint8_t *p = tally_buf_reserve(scratch, len), *end, *begin;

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
	p = tally_buf_reserve(scratch, AUDIT_LINE_MAX);
	len = p ? pread(fd, p, AUDIT_LINE_MAX, 0) : 0;
	end = len > 0 ? memchr(p, '\n', (size_t)len) : NULL;
	return end && audit_parse(tally_bytes(p, (size_t)(end - p)), &first)
		   ? first.n
		   : 0;
}

static void audit_continue(struct audit *a, const struct audit_line *last)
{
	const struct tally_bytes when = audit_member(last->body, AUDIT_TIME);

	a->n = last->n;
	memcpy(a->chain, last->chain, sizeof(a->chain));
	if (when.len && !audit_is_event(last, "stop"))
		(void)snprintf(a->crashed, sizeof(a->crashed), "%.*s",
		    (int)when.len, (const char *)when.p);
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
			audit_continue(a, &last);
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
	struct tally_buf scratch = tally_buf(2 * AUDIT_LINE_MAX);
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
	if (fstat(fd, &st) == 0 &&
	    audit_last(fd, (uint64_t)st.st_size, &last, &end, &scratch)) {
		audit_continue(a, &last);
		a->first = audit_first(fd, &scratch);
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

/* Return false if the trail contradicts the stored anchor. Lines that the
 * anchor knows of are never numbered again. */
static bool audit_resume_anchor(struct audit *a)
{
	const struct audit_anchor *stored = &a->opts.anchor;
	uint64_t *files = NULL;
	bool is_intact = true;
	size_t n = 0;

	if (a->n < stored->last) {
		a->n = stored->last;
		memcpy(a->chain, stored->chain, sizeof(a->chain));
		is_intact = false;
	} else if (a->n == stored->last) {
		is_intact =
		    memcmp(a->chain, stored->chain, sizeof(a->chain)) == 0;
	} else if (stored->last && stored->last >= stored->first) {
		is_intact = audit_has_anchor(a->dir, stored);
	}
	a->file_first = a->size ? a->first : a->n + 1;
	a->written = a->anchor = *stored;
	if (!stored->last)
		a->anchor.first = !audit_files(a->dir, &files, &n) && n &&
					  files[0] != UINT64_MAX
				      ? files[0]
				      : a->file_first;
	free(files);
	return is_intact;
}

static void audit_report_altered(struct audit *a)
{
	json_str(audit_begin(a, "gap"), "reason", "altered");
	json_u64(&a->json, "anchor", a->opts.anchor.last);
	tally_log_security(TALLY_LOG_ERROR, "audit_altered",
	    "the audit trail was shortened or rewritten while tallyd was stopped",
	    F_STR("dir", a->dir), F_U64("line", a->n + 1), F_END);
	audit_end(a);
}

void audit_report_crash(struct audit *a)
{
	if (!*a->crashed)
		return;
	json_str(audit_begin(a, "gap"), "reason", "crash");
	json_str(&a->json, "since", a->crashed);
	audit_end(a);
}

int audit_open(
    const struct audit_opts *opts, struct audit **out, struct tally_errmsg *msg)
{
	struct audit *a = tally_new(struct audit);
	const char *dir = opts->dir;
	bool is_intact = true;
	int err = 0;

	a->fd = -1;
	a->opts = *opts;
	a->opts.dir = a->dir = tally_strdup(dir);
	(void)pthread_mutex_init(&a->lock, NULL);
	tally_cond_init(&a->wake);
	tally_buf_init(&a->out, AUDIT_WAITING_MAX);
	tally_buf_init(
	    &a->line, AUDIT_LINE_MAX - sizeof(AUDIT_CHAIN) - AUDIT_HEX_LEN - 3);
	if (mkdir(dir, 0700) < 0 && errno != EEXIST)
		err = TALLY_EIO;
	if (!err)
		err = audit_resume(a, msg);
	if (!err) {
		is_intact = audit_resume_anchor(a);
		err = audit_open_file(a);
	}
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
	if (!is_intact)
		audit_report_altered(a);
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
