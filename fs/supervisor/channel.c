// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/supervisor/channel.h"

#include <errno.h>
#include <linux/fuse.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/test_hooks.h"
#include "fs/supervisor/supervisor.h"

/* Offsets in the request and reply headers and in INIT (linux/fuse.h). All
 * fields are in host byte order. */
enum {
	CHANNEL_OPCODE = 4,
	CHANNEL_LOOKUP = 1,
	CHANNEL_OPEN = 14,
	CHANNEL_READ = 15,
	CHANNEL_RELEASE = 18,
	CHANNEL_INIT = 26,
	CHANNEL_IN_UNIQUE = 8,
	CHANNEL_IN_HEAD = 40,
	CHANNEL_IN_FLAGS = CHANNEL_IN_HEAD + 12,
	CHANNEL_IN_FLAGS2 = CHANNEL_IN_HEAD + 16,
	CHANNEL_OUT_UNIQUE = 8,
	CHANNEL_OUT_HEAD = 16,
	CHANNEL_OUT_FLAGS = 12, /* after the header */
	CHANNEL_OUT_FLAGS2 = 32,
	CHANNEL_OUT_LEN = 64,
	CHANNEL_EXT = 1 << 30, /* flags2 is valid */
	CHANNEL_MMAP = 1 << 4, /* in flags2: FUSE_DIRECT_IO_ALLOW_MMAP */
	/* FUSE_NO_EXPORT_SUPPORT: a forgotten node ID cannot be looked up, so
	 * there are no persistent file handles. */
	CHANNEL_NO_EXPORT = 1 << 6,
};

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

/* The unanswered INIT, if the kernel offers CHANNEL_MMAP; otherwise 0. */
static _Atomic uint64_t channel_init;
static uint32_t channel_flags2; /* to add to that reply */
static void (*channel_on_release)(uint64_t fh, void *userdata);
/* Held by the one thread that waits for the next request. */
static pthread_mutex_t channel_turn = PTHREAD_MUTEX_INITIALIZER;
/* Set in that thread. Its destructor unlocks, because libfuse ends idle threads
 * and cancels the others. */
static pthread_key_t channel_holder;
static thread_local bool channel_has_turn;
/* Bytes of the last request in the buffer that libfuse reuses for a thread. */
static thread_local size_t channel_used;
static unsigned channel_misses; /* protected by channel_turn */

static uint32_t channel_u32(const uint8_t *p)
{
	uint32_t v;

	memcpy(&v, p, sizeof(v));
	return v;
}

/* Poll briefly before sleeping: the next request often follows at once, and a
 * wakeup costs more than serving it. Back off when that does not help, as when
 * the sender needs this processor. */
static void channel_spin(int fd)
{
	struct pollfd next = {.fd = fd, .events = POLLIN};
	tally_nsec until = tally_clock_mono_ns() + CHANNEL_SPIN_NS;

	if (poll(&next, 1, 0) != 0)
		return;
	if (++channel_misses > CHANNEL_MISSES_MAX &&
	    channel_misses % CHANNEL_SPIN_EVERY)
		return;
	while (poll(&next, 1, 0) == 0)
		if (tally_clock_mono_ns() >= until)
			return;
	channel_misses = 0;
}

static void channel_unlock(void *turn)
{
	(void)pthread_mutex_unlock(turn);
}

void channel_pass_turn(void)
{
	if (!channel_has_turn)
		return;
	channel_has_turn = false;
	(void)pthread_setspecific(channel_holder, NULL);
	channel_unlock(&channel_turn);
}

/* A process that is being killed cannot fault in pages, and a request that the
 * kernel cannot copy fails with EIO instead of being resent. Only the start of
 * the buffer is made resident, because all of it would cost 1 MiB
 * per thread. */
static void channel_touch(volatile uint8_t *buf, size_t len)
{
	for (size_t at = 0; at < len && at <= CHANNEL_RESIDENT;
	     at += CHANNEL_PAGE)
		buf[at] = 0;
}

/* libfuse cancels its threads while they wait here. */
static ssize_t channel_take(int fd, uint8_t *buf, size_t len, void *userdata)
{
	uint32_t opcode = 0;
	uint64_t fh;
	ssize_t n;
	int cancel;

	tally_poison(buf, channel_used);
	channel_touch(buf, len);
	if (!channel_has_turn) {
		(void)pthread_mutex_lock(&channel_turn);
		(void)pthread_setspecific(channel_holder, &channel_turn);
		channel_has_turn = true;
	}
	/* ThreadSanitizer loses track of a thread cancelled in poll(). */
	(void)pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &cancel);
	channel_spin(fd);
	(void)pthread_setcancelstate(cancel, &cancel);
	n = read(supervisor_device(fd, 0), buf, len);
	channel_used = n > 0 ? (size_t)n : 0;
	if (n > 0)
		supervisor_take_request(fd, buf, (size_t)n);
	if (n >= CHANNEL_IN_HEAD)
		opcode = channel_u32(buf + CHANNEL_OPCODE);
	if (opcode == CHANNEL_RELEASE &&
	    n >= CHANNEL_IN_HEAD + (ssize_t)sizeof(fh)) {
		memcpy(&fh, buf + CHANNEL_IN_HEAD, sizeof(fh));
		channel_on_release(fh, userdata);
	}
	if (opcode != CHANNEL_LOOKUP && opcode != CHANNEL_OPEN &&
	    opcode != CHANNEL_READ && opcode != CHANNEL_RELEASE)
		channel_pass_turn();
	return n;
}

static ssize_t channel_read(int fd, void *buf, size_t len, void *userdata)
{
	const uint8_t *p = buf;
	ssize_t n = channel_take(fd, buf, len, userdata);
	uint64_t unique;

	if (n < CHANNEL_IN_FLAGS2 + 4 ||
	    channel_u32(p + CHANNEL_OPCODE) != CHANNEL_INIT)
		return n;
	memcpy(&unique, p + CHANNEL_IN_UNIQUE, sizeof(unique));
	if ((channel_u32(p + CHANNEL_IN_FLAGS) & CHANNEL_EXT) &&
	    (channel_u32(p + CHANNEL_IN_FLAGS2) & CHANNEL_MMAP))
		atomic_store(&channel_init, unique);
	return n;
}

/* v[0] is the header, and v[1] the reply to INIT. */
static void channel_add_flags(const struct iovec *v)
{
	uint8_t *p = v[1].iov_base;
	uint32_t flags = channel_u32(p + CHANNEL_OUT_FLAGS) | CHANNEL_EXT;
	uint32_t flags2 = channel_u32(p + CHANNEL_OUT_FLAGS2) | channel_flags2;

	memcpy(p + CHANNEL_OUT_FLAGS, &flags, sizeof(flags));
	memcpy(p + CHANNEL_OUT_FLAGS2, &flags2, sizeof(flags2));
}

static ssize_t channel_writev(
    int fd, struct iovec *v, int count, void *userdata)
{
	uint64_t unique = atomic_load(&channel_init), mine = 0;

	(void)userdata;
	if (v[0].iov_len >= CHANNEL_OUT_HEAD)
		memcpy(&mine, (uint8_t *)v[0].iov_base + CHANNEL_OUT_UNIQUE,
		    sizeof(mine));
	if (unique && mine == unique && count == 2 &&
	    v[1].iov_len == CHANNEL_OUT_LEN) {
		channel_add_flags(v);
		atomic_store(&channel_init, 0);
	}
	return writev(supervisor_device(fd, mine), v, count);
}

int channel_start(struct fuse_session *se, bool maps_shared,
    void (*on_release)(uint64_t fh, void *userdata))
{
	static const struct fuse_custom_io io = {
	    .writev = channel_writev, .read = channel_read};
	int rc = fuse_session_custom_io(se, &io, fuse_session_fd(se));

	channel_on_release = on_release;
	if (pthread_key_create(&channel_holder, channel_unlock))
		return -EAGAIN;
	channel_flags2 = CHANNEL_NO_EXPORT | (maps_shared ? CHANNEL_MMAP : 0);
	/* Custom I/O is a build option from libfuse 3.18. */
	if (rc != -ENOTSUP)
		return rc;
	tally_log(TALLY_LOG_WARN,
	    "libfuse was built without enable-custom-io: "
	    "the mount will not survive a crash of tallyfs",
	    F_END);
	return 0;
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
