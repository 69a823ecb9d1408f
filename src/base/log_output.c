// SPDX-License-Identifier: Apache-2.0
/* The queue of log lines and the thread that writes it. */
#include <config.h>

#include "base/log_output.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <sys/un.h>
#include <syslog.h>
#include <time.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "base/thread.h"

enum {
	QUEUE_BYTES = 4 << 20,
	BULK_BYTES = 3 << 20, /* of the queue that bulk lines may fill */
	BATCH_BYTES = 1 << 20,
	BATCH_MS = 50, /* maximum delay of bulk lines */
	FLUSH_MS = 2000,
	PREFIX_LEN = 3,
	FATAL_WAIT_MS =
	    1000,         /* for a pipe, socket or terminal to accept data */
	FATAL_KILL_S = 5, /* if a write blocks nevertheless */
	FATAL_RESERVE = 16 << 10, /* bytes after the end of the file */
};

static const char prefixes[TALLY_LOG_LEVELS][PREFIX_LEN + 1] = {
    "<7>", "<6>", "<4>", "<3>", "<2>"};

static struct {
	/* Constant while the writer runs. */
	char *path; /* NULL for a standard stream */
	bool is_journal;
	pthread_t thread;
	int fd;
	const char *syslog_name; /* set if fd is a socket for syslog */

	/* Owned by the writer. */
	uint8_t *batch;
	uint64_t reported; /* dropped lines */

	pthread_mutex_t lock; /* never held during I/O */
	pthread_cond_t wake;
	uint8_t *queue;
	size_t len;
	bool is_urgent;
	bool must_reopen;
	bool is_stopping;

	atomic_bool is_started;
	atomic_bool is_torn;    /* the output ends within a line */
	atomic_bool is_stuck;   /* the last flush timed out */
	atomic_bool is_failing; /* lines are being dropped */
	_Atomic uint64_t dropped;
	_Atomic uint64_t queued_bytes, finished_bytes;
} output = {.fd = STDERR_FILENO, .lock = PTHREAD_MUTEX_INITIALIZER};

static bool is_journal(int fd)
{
	const char *stream = getenv("JOURNAL_STREAM");
	struct stat st;
	char *end;

	if (!stream || fstat(fd, &st))
		return false;
	/* systemd.exec(5) specifies DEVICE:INODE. */
	return strtoull(stream, &end, 10) == st.st_dev && *end == ':' &&
	       strtoull(end + 1, &end, 10) == st.st_ino && !*end;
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

/* --- Syslog */

/* syslog(3) would wait for a stuck server, and takes a lock. Each datagram is
 * addressed by path, so that it reaches a server that has restarted. */
static void send_to_syslog(enum tally_log_level level, struct tally_bytes line)
{
	static const int priorities[TALLY_LOG_LEVELS] = {
	    LOG_DEBUG, LOG_INFO, LOG_WARNING, LOG_ERR, LOG_CRIT};
	struct sockaddr_un to = {.sun_family = AF_UNIX, .sun_path = "/dev/log"};
	char head[64];
	const int head_len = snprintf(head, sizeof(head),
	    "<%d>%.32s[%d]: ", LOG_DAEMON | priorities[level],
	    output.syslog_name, (int)getpid());
	struct iovec parts[] = {{head, (size_t)head_len},
	    {(void *)(uintptr_t)line.p, line.len - strlen("\n")}};
	const struct msghdr datagram = {.msg_name = &to,
	    .msg_namelen = sizeof(to),
	    .msg_iov = parts,
	    .msg_iovlen = 2};

	if (sendmsg(output.fd, &datagram, MSG_DONTWAIT | MSG_NOSIGNAL) < 0)
		output.dropped++;
}

void log_output_use_syslog(const char *name)
{
	const int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);

	if (fd < 0)
		return;
	output.fd = fd;
	output.syslog_name = name;
}

/* --- Fatal messages. No locks and no allocation. */

/* Write as much of text as fd accepts before deadline_ms. A writable pipe has
 * space for PIPE_BUF bytes. */
static void write_until(int fd, struct tally_bytes text, tally_msec deadline_ms)
{
	while (text.len) {
		const tally_msec left_ms = deadline_ms - tally_clock_mono_ms();
		struct pollfd writable = {.fd = fd, .events = POLLOUT};
		ssize_t n = poll(&writable, 1, (int)MAX(left_ms, 0));

		if (n > 0)
			n = write(fd, text.p, MIN(text.len, PIPE_BUF));
		if (n > 0)
			text = tally_bytes(text.p + n, text.len - (size_t)n);
		else if (!n || left_ms <= 0 ||
			 (errno != EINTR && errno != EAGAIN))
			return;
	}
}

/* poll(2) cannot predict that a file system will hang, and only SIGKILL
 * interrupts such a write. */
static void write_now(int fd, const char *prefix, struct tally_bytes line)
{
	const tally_msec deadline_ms = tally_clock_mono_ms() + FATAL_WAIT_MS;
	const struct itimerspec limit = {.it_value.tv_sec = FATAL_KILL_S};
	struct sigevent event = {
	    .sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGKILL};
	char first[PIPE_BUF]; /* one write, so that a usual line stays whole */
	const size_t used = (size_t)(stpcpy(first, prefix) - first);
	const size_t len = MIN(line.len, sizeof(first) - used);
	timer_t timer;
	const bool has_timer = !timer_create(CLOCK_MONOTONIC, &event, &timer);

	if (has_timer)
		(void)timer_settime(timer, 0, &limit, NULL);
	memcpy(first + used, line.p, len);
	write_until(fd, tally_bytes(first, used + len), deadline_ms);
	write_until(fd, tally_bytes(line.p + len, line.len - len), deadline_ms);
	if (has_timer)
		(void)timer_delete(timer);
}

static bool is_same_file(int a, int b)
{
	struct stat x, y;

	if (a == b)
		return true;
	if (fstat(a, &x) || fstat(b, &y))
		return false;
	return x.st_dev == y.st_dev && x.st_ino == y.st_ino;
}

void log_output_fatal(struct tally_bytes line)
{
	const char *const priority = prefixes[TALLY_LOG_CRITICAL];
	char prefix[1 + PREFIX_LEN + 1] = "";

	if (output.syslog_name) {
		send_to_syslog(TALLY_LOG_CRITICAL, line);
		return;
	}
	if (!is_same_file(output.fd, STDERR_FILENO))
		write_now(STDERR_FILENO,
		    is_journal(STDERR_FILENO) ? priority : "", line);
	/* A blocked writer may have stopped within a line. */
	if (output.is_stuck || !log_output_flush() || output.is_torn)
		prefix[0] = '\n';
	if (is_journal(output.fd))
		memcpy(prefix + strlen(prefix), priority, PREFIX_LEN);
	write_now(output.fd, prefix, line);
}

void log_output_stderr(const char *line)
{
	write_now(STDERR_FILENO, "", tally_bytes_str(line));
}

/* --- The queue */

void log_output_add(
    enum tally_log_level level, bool is_bulk, struct tally_bytes line)
{
	const size_t prefix = output.is_journal ? PREFIX_LEN : 0;
	const size_t len = prefix + line.len;
	bool fits, must_wake = false;

	if (output.syslog_name) {
		send_to_syslog(level, line);
		return;
	}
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
static int open_file(int *out_fd, struct tally_errmsg *msg)
{
	return tally_file_open_path(output.path,
	    O_WRONLY | O_CREAT | O_APPEND | O_NONBLOCK, 0640, out_fd, msg);
}

static void reopen(void)
{
	struct tally_errmsg why;
	int fd;

	if (open_file(&fd, &why)) {
		tally_log(TALLY_LOG_ERROR,
		    "cannot reopen log.output; writing to the previous file",
		    F_STR("file", output.path), F_STR("error", why.text),
		    F_END);
		return;
	}
	(void)dup3(fd, output.fd, O_CLOEXEC); /* fatal messages use it too */
	(void)close(fd);
}

/* Allocate space in the file for len bytes and a fatal message after them.
 * Returns false with errno set if its disk is too full. */
static bool reserve(size_t len)
{
	struct stat st;

	if (!output.path || fstat(output.fd, &st) || !S_ISREG(st.st_mode))
		return true;
	if (!fallocate(output.fd, FALLOC_FL_KEEP_SIZE, st.st_size,
		(off_t)len + FATAL_RESERVE))
		return true;
	/* Not every file system can allocate in advance. */
	return errno != ENOSPC && errno != EDQUOT;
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

	if (reserve(len)) {
		if (output.is_torn) /* the next line must not continue it */
			(void)write_all((const uint8_t *)"\n", 1);
		if (!output.is_torn)
			done = write_all(output.batch, len);
	}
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
		output.is_stuck = false;
	}
	return NULL;
}

/* --- Control */

int log_output_start(const char *destination, struct tally_errmsg *msg)
{
	struct tally_errmsg why;
	int fd = STDERR_FILENO;

	if (strcmp(destination, "stdout") == 0) {
		fd = STDOUT_FILENO;
	} else if (strcmp(destination, "stderr") != 0) {
		output.path = tally_strdup(destination);
		if (open_file(&fd, &why))
			return tally_fail(msg, TALLY_EIO,
			    "cannot open log.output: %s", why.text);
	}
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
		if (tally_clock_mono_ms() > deadline) {
			output.is_stuck = true;
			return false;
		}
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
