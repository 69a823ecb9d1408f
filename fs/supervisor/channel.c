// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/supervisor/channel.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/log.h"
#include "base/mem.h"
#include "base/test_hooks.h"
#include "base/thread.h"
#include "fs/supervisor/supervisor.h"

/* In flags2 of INIT. Some installed linux/fuse.h lack them. */
enum {
	CHANNEL_EXPIRE_ONLY = 1 << 3, /* FUSE_HAS_EXPIRE_ONLY */
	CHANNEL_MMAP = 1 << 4,        /* FUSE_DIRECT_IO_ALLOW_MMAP */
	/* FUSE_NO_EXPORT_SUPPORT: a forgotten node ID cannot be looked up, so
	 * there are no persistent file handles. */
	CHANNEL_NO_EXPORT = 1 << 6,
	CHANNEL_IO_URING = 1 << 9, /* FUSE_OVER_IO_URING */
};

/* Interrupts a wait for the end of the session, or for a request. */
enum { CHANNEL_WAKE = SIGURG, CHANNEL_WAKE_EVERY_MS = 10 };

enum {
	CHANNEL_SPIN_NS = 50000,
	/* After this many unsuccessful spins in a row, spin only once in
	 * CHANNEL_SPIN_EVERY reads. */
	CHANNEL_MISSES_MAX = 4,
	CHANNEL_SPIN_EVERY = 32,
};

/* In bytes: the smallest page, and enough for any request but a large write. */
enum { CHANNEL_PAGE = 4096, CHANNEL_RESIDENT = 2 * CHANNEL_PAGE };

/* From FUSE 7.45, which is newer than some installed linux/fuse.h. */
enum { CHANNEL_NOTIFY_PRUNE = 9 };
struct channel_prune {
	struct fuse_out_header head;
	uint32_t count; /* of the node IDs that follow */
	uint32_t reserved[3];
};

static struct {
	struct fuse_session *se;
	struct channel_opts opts;
	pthread_t main;
	/* Held by the one thread that waits for the next request. */
	pthread_mutex_t turn;
	unsigned misses;          /* protected by turn */
	_Atomic pthread_t reader; /* the thread that is in read(2), or 0 */
	_Atomic int error;        /* of that call */
	pthread_mutex_t lock; /* protects the rest; a thread exits with it */
	pthread_cond_t exited;
	unsigned threads;
	unsigned idle; /* those that have no request */
} state = {
    .turn = PTHREAD_MUTEX_INITIALIZER, .lock = PTHREAD_MUTEX_INITIALIZER};

static thread_local bool channel_has_turn;

/* --- INIT */

/* Give libfuse the request, and intercept its reply by letting a pipe stand in
 * for the device. Returns the length of the reply, or -1. */
static ssize_t channel_get_reply(struct fuse_session *se,
    struct supervisor_init request, void *out, size_t size)
{
	const int fd = fuse_session_fd(se), device = dup(fd);
	ssize_t len = -1;
	int ends[2];

	/* Requests must not bypass the turn. */
	request.in.flags2 &= ~(uint32_t)CHANNEL_IO_URING;
	if (device >= 0 && pipe2(ends, O_NONBLOCK) == 0) {
		(void)dup2(ends[1], fd);
		fuse_session_process_buf(se, &(struct fuse_buf){.mem = &request,
						 .size = sizeof(request)});
		if (dup3(device, fd, O_CLOEXEC) == fd)
			len = read(ends[0], out, size);
		(void)close(ends[0]);
		(void)close(ends[1]);
	}
	(void)close(device);
	return len;
}

int channel_init(struct fuse_session *se, bool maps_shared)
{
	const uint32_t wanted =
	    CHANNEL_NO_EXPORT | (maps_shared ? CHANNEL_MMAP : 0);
	struct supervisor_init *saved = supervisor_init_request();
	const int fd = fuse_session_fd(se);
	union {
		struct supervisor_init init;
		uint8_t bytes[FUSE_MIN_READ_BUFFER];
	} request = {};
	struct {
		struct fuse_out_header head;
		struct fuse_init_out out;
	} reply = {};
	ssize_t len;

	if (!supervisor_is_inherited()) {
		if (read(fd, &request, sizeof(request)) < 0)
			return -errno;
		*saved = request.init;
	}
	len = channel_get_reply(se, *saved, &reply, sizeof(reply));
	if (len < 0)
		return -errno;
	if (reply.head.error || supervisor_is_inherited())
		return reply.head.error;
	reply.out.flags |= saved->in.flags & FUSE_INIT_EXT;
	reply.out.flags2 |= saved->in.flags2 & wanted;
	return write(fd, &reply, (size_t)len) < 0 ? -errno : 0;
}

bool channel_can_expire_names(void)
{
	return supervisor_init_request()->in.flags2 & CHANNEL_EXPIRE_ONLY &&
	       !tally_old_kernel_is_forced();
}

/* --- reading requests */

/* Poll briefly before sleeping: the next request often follows at once, and a
 * wakeup costs more than serving it. Back off when that does not help, as when
 * the sender needs this processor. */
static void channel_spin(int fd)
{
	struct pollfd next = {.fd = fd, .events = POLLIN};
	tally_nsec until = tally_clock_mono_ns() + CHANNEL_SPIN_NS;

	if (poll(&next, 1, 0) != 0)
		return;
	if (++state.misses > CHANNEL_MISSES_MAX &&
	    state.misses % CHANNEL_SPIN_EVERY)
		return;
	while (poll(&next, 1, 0) == 0)
		if (tally_clock_mono_ns() >= until)
			return;
	state.misses = 0;
}

void channel_pass_turn(void)
{
	if (!channel_has_turn)
		return;
	channel_has_turn = false;
	(void)pthread_mutex_unlock(&state.turn);
}

/* A process that is being killed cannot fault in pages, and a request that the
 * kernel cannot copy fails with EIO instead of being resent. Only the start of
 * the buffer is made resident, because all of it would cost 1 MiB
 * per thread. */
static void channel_touch(volatile uint8_t *buf)
{
	for (size_t at = 0; at <= CHANNEL_RESIDENT; at += CHANNEL_PAGE)
		buf[at] = 0;
}

/* Take the turn and read a request. Returns its length, or 0 if the session has
 * ended. ENODEV reports an unmount, ECONNABORTED a request that one has
 * overtaken, and ENOENT a request that was withdrawn. */
static size_t channel_read(void *buf, size_t size)
{
	const int fd = fuse_session_fd(state.se);
	ssize_t len = -1;

	channel_touch(buf);
	if (!channel_has_turn)
		(void)pthread_mutex_lock(&state.turn);
	channel_has_turn = true;
	state.reader = pthread_self();
	while (len < 0 && !fuse_session_exited(state.se)) {
		channel_spin(fd);
		len = read(fd, buf, size);
		if (len >= 0 || errno == EINTR || errno == ENOENT)
			continue;
		if (errno != ENODEV && errno != ECONNABORTED)
			state.error = errno;
		fuse_session_exit(state.se);
	}
	state.reader = 0;
	return fuse_session_exited(state.se) ? 0 : (size_t)len;
}

/* --- threads */

static void *channel_work(void *arg);

/* state.lock is held. */
static void channel_add_thread(void)
{
	pthread_t thread;

	if (tally_thread_start(&thread, "request", channel_work, NULL)) {
		tally_log(TALLY_LOG_ERROR, "cannot start a thread", F_END);
		return;
	}
	(void)pthread_detach(thread);
	state.threads++;
	state.idle++;
}

/* Serve a request. Returns false if too many threads are idle afterwards. */
static bool channel_process(struct fuse_in_header *head, size_t len)
{
	const uint32_t op = head->opcode;
	/* These come in bursts, and do not wait for the daemon. */
	const bool is_forget = op == FUSE_FORGET || op == FUSE_BATCH_FORGET;
	bool is_needed;

	supervisor_take_request(head->unique);
	if (op == FUSE_RELEASE)
		state.opts.on_release(
		    ((struct fuse_release_in *)(head + 1))->fh, state.opts.arg);
	if (op != FUSE_LOOKUP && op != FUSE_OPEN && op != FUSE_READ &&
	    op != FUSE_RELEASE)
		channel_pass_turn();
	(void)pthread_mutex_lock(&state.lock);
	if (!is_forget && --state.idle == 0 &&
	    state.threads < state.opts.threads_max)
		channel_add_thread();
	(void)pthread_mutex_unlock(&state.lock);

	fuse_session_process_buf(
	    state.se, &(struct fuse_buf){.mem = head, .size = len});
	tally_poison(head, len);

	(void)pthread_mutex_lock(&state.lock);
	is_needed = is_forget || state.idle < state.opts.idle_max;
	if (is_needed && !is_forget)
		state.idle++;
	(void)pthread_mutex_unlock(&state.lock);
	return is_needed;
}

static void *channel_work(void *arg)
{
	const size_t size = (CHANNEL_DATA_PAGES + 1) * (size_t)getpagesize();
	void *buf = tally_realloc(NULL, size); /* not zeroed, so not resident */
	sigset_t wake;
	size_t len;

	(void)sigemptyset(&wake);
	(void)sigaddset(&wake, CHANNEL_WAKE);
	(void)pthread_sigmask(SIG_UNBLOCK, &wake, NULL);
	do
		len = channel_read(buf, size);
	while (len && channel_process(buf, len));
	channel_pass_turn();
	free(buf);
	(void)pthread_mutex_lock(&state.lock);
	if (!len)
		(void)pthread_kill(state.main, CHANNEL_WAKE);
	state.threads--;
	(void)pthread_cond_signal(&state.exited);
	(void)pthread_mutex_unlock(&state.lock);
	return arg;
}

static void channel_on_wake(int)
{
}

int channel_serve(struct fuse_session *se, const struct channel_opts *opts)
{
	const struct sigaction wake = {.sa_handler = channel_on_wake};
	sigset_t all, old;

	state.se = se;
	state.opts = *opts;
	state.main = pthread_self();
	tally_cond_init(&state.exited);
	(void)sigaction(CHANNEL_WAKE, &wake, NULL);
	(void)sigfillset(&all);
	(void)pthread_sigmask(SIG_BLOCK, &all, &old);
	(void)sigdelset(&old, CHANNEL_WAKE);
	(void)pthread_mutex_lock(&state.lock);
	channel_add_thread();
	if (!state.threads)
		state.error = EAGAIN;
	(void)pthread_mutex_unlock(&state.lock);
	while (!state.error && !fuse_session_exited(se))
		(void)sigsuspend(&old);
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);

	/* The signal is repeated, since it can arrive just before the read. */
	(void)pthread_mutex_lock(&state.lock);
	while (state.threads) {
		const pthread_t reader = state.reader;

		if (reader)
			(void)pthread_kill(reader, CHANNEL_WAKE);
		(void)tally_cond_wait_ms(
		    &state.exited, &state.lock, CHANNEL_WAKE_EVERY_MS);
	}
	(void)pthread_mutex_unlock(&state.lock);
	return -state.error;
}

void channel_prune(struct fuse_session *se, uint64_t *ids, size_t count)
{
	const size_t len = count * sizeof(*ids);
	struct channel_prune prune = {
	    .head = {.len = (uint32_t)(sizeof(prune) + len),
		.error = CHANNEL_NOTIFY_PRUNE},
	    .count = (uint32_t)count};
	const struct iovec v[] = {{&prune, sizeof(prune)}, {ids, len}};
	ssize_t written = writev(fuse_session_fd(se), v, 2);

	(void)written; /* it fails on an older kernel, and after the unmount */
}
