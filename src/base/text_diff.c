// SPDX-License-Identifier: Apache-2.0
/* Runs diff(1) on texts in memory, so that no value is written to a disk. */
#include <config.h>

#include "base/text_diff.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/libc.h"

enum { CONTEXT_LINES = 3, DIFF_TIMEOUT_MS = 2000, READ_SIZE = 65536 };

/* --- diff(1) */

/* Return a descriptor above those of the child, or -1. */
static int text_open(struct tally_bytes text)
{
	const int fd = memfd_create("diff", MFD_CLOEXEC);
	int high = -1;

	if (fd < 0)
		return -1;
	if (write(fd, text.p, text.len) == (ssize_t)text.len)
		high = fcntl(fd, F_DUPFD_CLOEXEC, 5);
	(void)close(fd);
	return high;
}

/* The child inherits neither the daemon's files nor its environment. */
static bool diff_spawn(int old, int new, int output, pid_t *out_pid)
{
	char words[][16] = {
	    "diff", "-au", "/proc/self/fd/3", "/proc/self/fd/4"};
	char *const argv[] = {words[0], words[1], words[2], words[3], NULL};
	char *const envp[] = {NULL};
	posix_spawn_file_actions_t files;
	bool has_failed;

	if (posix_spawn_file_actions_init(&files))
		return false;
	has_failed =
	    posix_spawn_file_actions_adddup2(&files, output, STDOUT_FILENO) ||
	    posix_spawn_file_actions_adddup2(&files, old, 3) ||
	    posix_spawn_file_actions_adddup2(&files, new, 4) ||
	    posix_spawn_file_actions_addclosefrom_np(&files, 5) ||
	    posix_spawnp(out_pid, argv[0], &files, NULL, argv, envp);
	(void)posix_spawn_file_actions_destroy(&files);
	return !has_failed;
}

/* Append the output of the child and reap it. Returns true if it succeeded. */
static bool diff_collect(pid_t pid, int fd, struct tally_buf *out)
{
	const tally_msec end_ms = tally_clock_mono_ms() + DIFF_TIMEOUT_MS;
	struct pollfd p = {.fd = fd, .events = POLLIN};
	ssize_t n = 1;
	int status = 0;

	while (n > 0) {
		const tally_msec left_ms = end_ms - tally_clock_mono_ms();
		uint8_t *end = tally_buf_reserve(out, READ_SIZE);

		n = end && left_ms > 0 && poll(&p, 1, (int)left_ms) > 0
			? read(fd, end, READ_SIZE)
			: -1;
		out->len += n > 0 ? (size_t)n : 0;
	}
	if (n)
		(void)kill(pid, SIGKILL);
	while (waitpid(pid, &status, 0) < 0 && errno == EINTR)
		;
	return !n && WIFEXITED(status) && WEXITSTATUS(status) == 1;
}

static bool diff_run(
    struct tally_bytes old, struct tally_bytes new, struct tally_buf *out)
{
	int fds[4] = {text_open(old), text_open(new), -1, -1};
	const uint8_t *hunks = NULL;
	struct tally_buf text;
	pid_t pid;

	tally_buf_init(&text, out->limit);
	if (fds[0] >= 0 && fds[1] >= 0 && pipe2(fds + 2, O_CLOEXEC) == 0 &&
	    diff_spawn(fds[0], fds[1], fds[3], &pid)) {
		(void)close(fds[3]);
		fds[3] = -1;
		if (diff_collect(pid, fds[2], &text))
			hunks = memmem(text.p, text.len, "\n@@ ", 4);
	}
	if (hunks)
		tally_buf_put(
		    out, hunks + 1, text.len - (size_t)(hunks + 1 - text.p));
	tally_buf_fini(&text);
	for (size_t i = 0; i < sizeof(fds) / sizeof(*fds); i++)
		if (fds[i] >= 0)
			(void)close(fds[i]);
	return hunks != NULL;
}

/* --- a single hunk */

/* Return the offset at which the line that contains text.p[at] ends. */
static size_t line_end(struct tally_bytes text, size_t at)
{
	const uint8_t *end = memchr(text.p + at, '\n', text.len - at);

	return end ? (size_t)(end - text.p) + 1 : text.len;
}

/* Return the offset at which the line that ends at this offset begins. */
static size_t line_begin(struct tally_bytes text, size_t end)
{
	const uint8_t *p = memrchr(text.p, '\n', end - 1);

	return p ? (size_t)(p - text.p) + 1 : 0;
}

static size_t count_lines(struct tally_bytes text, size_t from, size_t to)
{
	size_t n = 0;

	for (; from < to; n++)
		from = line_end(text, from);
	return n;
}

static void put_lines(struct tally_buf *out, char mark, struct tally_bytes text,
    size_t from, size_t to)
{
	while (from < to) {
		const size_t end = line_end(text, from);

		tally_buf_u8(out, (uint8_t)mark);
		tally_buf_put(out, text.p + from, end - from);
		if (text.p[end - 1] != '\n')
			tally_buf_str(out, "\n\\ No newline at end of file\n");
		from = end;
	}
}

static void put_range(struct tally_buf *out, char mark, struct tally_bytes text,
    size_t from, size_t to)
{
	const size_t n = count_lines(text, from, to);

	tally_buf_printf(
	    out, " %c%zu", mark, count_lines(text, 0, from) + (n > 0));
	if (n != 1)
		tally_buf_printf(out, ",%zu", n);
}

/* head and tail are the bytes of the lines that both texts share. */
static void put_hunk(struct tally_bytes old, struct tally_bytes new,
    size_t head, size_t tail, struct tally_buf *out)
{
	size_t from = head, to = old.len - tail;

	for (int i = 0; i < CONTEXT_LINES; i++) {
		from = from ? line_begin(old, from) : 0;
		to = to < old.len ? line_end(old, to) : to;
	}
	tally_buf_str(out, "@@");
	put_range(out, '-', old, from, to);
	put_range(out, '+', new, from, new.len - (old.len - to));
	tally_buf_str(out, " @@\n");
	put_lines(out, ' ', old, from, head);
	put_lines(out, '-', old, head, old.len - tail);
	put_lines(out, '+', new, head, new.len - tail);
	put_lines(out, ' ', old, old.len - tail, to);
}

static struct tally_bytes first_line(struct tally_bytes text, size_t skip)
{
	return tally_bytes(text.p + skip, line_end(text, skip) - skip);
}

static struct tally_bytes last_line(struct tally_bytes text, size_t skip)
{
	const size_t begin = line_begin(text, text.len - skip);

	return tally_bytes(text.p + begin, text.len - skip - begin);
}

void text_diff(
    struct tally_bytes old, struct tally_bytes new, struct tally_buf *out)
{
	const size_t len = old.len < new.len ? old.len : new.len;
	size_t head = 0, tail = 0, removed, added;

	while (head < len &&
	       tally_bytes_eq(first_line(old, head), first_line(new, head)))
		head = line_end(old, head);
	while (head + tail < len &&
	       tally_bytes_eq(last_line(old, tail), last_line(new, tail)))
		tail += last_line(old, tail).len;
	removed = count_lines(old, head, old.len - tail);
	added = count_lines(new, head, new.len - tail);
	if (!removed || !added || removed + added == 2 ||
	    !diff_run(old, new, out))
		put_hunk(old, new, head, tail, out);
}
