// SPDX-License-Identifier: Apache-2.0
/* The queue of log lines and the thread that writes it. */
#include <config.h>

#include "base/log_output.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/thread.h"

enum {
	QUEUE_BYTES = 4 << 20,
	BULK_BYTES = 3 << 20, /* of the queue that bulk lines may fill */
	BATCH_BYTES = 1 << 20,
	BATCH_MS = 50, /* maximum delay of bulk lines */
	FLUSH_MS = 2000,
	PREFIX_LEN = 3,
};

static const char prefixes[TALLY_LOG_LEVELS][PREFIX_LEN + 1] = {
    "<7>", "<6>", "<4>", "<3>", "<2>"};

static struct {
	/* Constant while the writer runs. */
	char *path; /* NULL for a standard stream */
	bool is_journal;
	pthread_t thread;

	/* Owned by the writer. */
	int fd;
	uint8_t *batch;
	bool is_torn;      /* the output ends within a line */
	uint64_t reported; /* dropped lines */

	pthread_mutex_t lock; /* never held during I/O */
	pthread_cond_t wake;
	uint8_t *queue;
	size_t len;
	bool is_urgent;
	bool must_reopen;
	bool is_stopping;

	atomic_bool is_started;
	atomic_bool is_failing; /* lines are being dropped */
	_Atomic uint64_t dropped;
	_Atomic uint64_t queued_bytes, finished_bytes;
} output = {.fd = STDERR_FILENO, .lock = PTHREAD_MUTEX_INITIALIZER};

static bool is_journal(int fd)
{
	const char *stream = getenv("JOURNAL_STREAM");
	char identity[48];
	struct stat st;

	if (!stream || fstat(fd, &st))
		return false;
	(void)snprintf(identity, sizeof(identity), "%ju:%ju",
	    (uintmax_t)st.st_dev, (uintmax_t)st.st_ino);
	return strcmp(stream, identity) == 0;
}

/* Count dropped lines. The first loss is reported at once, because the server
 * log can still be read from memory. */
static void drop(uint64_t lines, const char *reason)
{
	output.dropped += lines;
	if (!atomic_exchange(&output.is_failing, true))
		tally_log_event(TALLY_LOG_ERROR, "log_output_failed",
		    "cannot write to log.output; dropping lines",
		    F_STR("reason", reason), F_END);
}

void log_output_add(
    enum tally_log_level level, bool is_bulk, struct tally_bytes line)
{
	const size_t prefix = output.is_journal ? PREFIX_LEN : 0;
	const size_t len = prefix + line.len;
	bool fits, must_wake = false;

	if (!output
		 .is_started) { /* one system call, so that lines stay whole */
		const struct iovec parts[] = {
		    {(void *)(uintptr_t)prefixes[level],
			is_journal(output.fd) ? PREFIX_LEN : 0},
		    {(void *)(uintptr_t)line.p, line.len}};

		(void)!writev(output.fd, parts, 2);
		return;
	}
	(void)pthread_mutex_lock(&output.lock);
	fits = output.len + len <= (is_bulk ? BULK_BYTES : QUEUE_BYTES);
	if (fits) {
		const bool is_urgent = !is_bulk || output.len >= BATCH_BYTES;

		must_wake = !output.len || (is_urgent && !output.is_urgent);
		memcpy(output.queue + output.len, prefixes[level], prefix);
		memcpy(output.queue + output.len + prefix, line.p, line.len);
		output.len += len;
		output.queued_bytes += len;
		output.is_urgent |= is_urgent;
	}
	(void)pthread_mutex_unlock(&output.lock);
	if (must_wake)
		(void)pthread_cond_signal(&output.wake);
	if (!fits)
		drop(1, "the destination is blocked or too slow");
}

/* --- The writer */

/* O_NONBLOCK makes a FIFO without a reader an error instead of a hang. */
static int open_file(void)
{
	return open(output.path,
	    O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOCTTY | O_NONBLOCK,
	    0640);
}

static void reopen(void)
{
	const int fd = open_file();

	if (fd < 0) {
		tally_log(TALLY_LOG_ERROR,
		    "cannot reopen log.output; writing to the previous file",
		    F_STR("file", output.path), F_STR("error", strerror(errno)),
		    F_END);
		return;
	}
	(void)close(output.fd);
	output.fd = fd;
}

/* Return the number of bytes written; errno is set if that is less than len. */
static size_t write_all(const uint8_t *p, size_t len)
{
	struct pollfd writable = {.fd = output.fd, .events = POLLOUT};
	size_t done = 0;

	while (done < len) {
		const ssize_t n = write(output.fd, p + done, len - done);

		if (n > 0)
			done += (size_t)n;
		else if (n < 0 && errno == EAGAIN)
			(void)poll(&writable, 1, -1);
		else if (n == 0 || errno != EINTR)
			break;
	}
	if (done)
		output.is_torn = p[done - 1] != '\n';
	return done;
}

static void write_batch(size_t len)
{
	uint64_t lost = 0, dropped;
	size_t done = 0;

	if (output.is_torn) /* the next line must not continue that one */
		(void)write_all((const uint8_t *)"\n", 1);
	if (!output.is_torn)
		done = write_all(output.batch, len);
	for (size_t i = done; i < len; i++)
		lost += output.batch[i] == '\n';
	if (lost) {
		drop(lost, strerror(errno));
		return;
	}
	dropped = output.dropped;
	if (dropped == output.reported)
		return;
	tally_log_event(TALLY_LOG_ERROR, "log_lines_dropped",
	    "log.output works again, but lines were dropped",
	    F_U64("lines", dropped - output.reported), F_END);
	output.reported = dropped;
	output.is_failing = false;
}

static void *writer_main(void *arg)
{
	bool is_stopping = false;

	(void)arg;
	while (!is_stopping) {
		bool must_reopen;
		uint8_t *full;
		size_t len;

		(void)pthread_mutex_lock(&output.lock);
		while (!output.len && !output.is_urgent)
			(void)pthread_cond_wait(&output.wake, &output.lock);
		if (!output.is_urgent)
			(void)tally_cond_wait_ms(
			    &output.wake, &output.lock, BATCH_MS);
		full = output.queue;
		len = output.len;
		must_reopen = output.must_reopen;
		is_stopping = output.is_stopping;
		output.queue = output.batch;
		output.len = 0;
		output.is_urgent = output.must_reopen = false;
		(void)pthread_mutex_unlock(&output.lock);
		output.batch = full;
		if (must_reopen)
			reopen();
		if (len)
			write_batch(len);
		output.finished_bytes += len;
	}
	return NULL;
}

/* --- Control */

int log_output_start(const char *destination, struct tally_errmsg *msg)
{
	int fd = STDERR_FILENO;

	if (strcmp(destination, "stdout") == 0) {
		fd = STDOUT_FILENO;
	} else if (strcmp(destination, "stderr") != 0) {
		output.path = tally_strdup(destination);
		fd = open_file();
	}
	if (fd < 0)
		return tally_fail(msg, TALLY_EIO,
		    "cannot open log.output %s: %s", destination,
		    strerror(errno));
	output.fd = fd;
	output.is_journal = is_journal(fd);
	output.queue = tally_alloc(QUEUE_BYTES);
	output.batch = tally_alloc(QUEUE_BYTES);
	tally_cond_init(&output.wake);
	if (tally_thread_start(&output.thread, "log", writer_main, NULL))
		return tally_fail(msg, TALLY_ENOMEM, "cannot start a thread");
	output.is_started = true;
	return 0;
}

static void request(bool *flag)
{
	(void)pthread_mutex_lock(&output.lock);
	*flag = output.is_urgent = true;
	(void)pthread_cond_signal(&output.wake);
	(void)pthread_mutex_unlock(&output.lock);
}

void log_output_reopen(void)
{
	if (output.is_started && output.path)
		request(&output.must_reopen);
}

bool log_output_flush(void)
{
	const tally_msec deadline = tally_clock_mono_ms() + FLUSH_MS;
	const uint64_t queued = output.queued_bytes;

	while (output.finished_bytes < queued) {
		if (tally_clock_mono_ms() > deadline)
			return false;
		(void)poll(NULL, 0, 1);
	}
	return true;
}

void log_output_stop(void)
{
	if (!output.is_started || !log_output_flush())
		return;
	request(&output.is_stopping);
	/* The writer may have queued a report of dropped lines. */
	if (log_output_flush())
		(void)pthread_join(output.thread, NULL);
}

uint64_t log_output_dropped(void)
{
	return output.dropped;
}
