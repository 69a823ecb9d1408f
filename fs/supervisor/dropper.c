// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/supervisor/dropper.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/fuse.h>
#include <linux/futex.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "fs/supervisor/channel.h"
#include "fs/supervisor/supervisor.h"
#include "fs/util/caller.h"

enum {
	WAIT_MS = 10000,
	WAITERS_MAX = 32,
	EXIT_POLL_NS = 50000000,
	EXPIRE_ONLY = 1,    /* FUSE_EXPIRE_ONLY, which some headers lack */
	TAKEOVER_MS = 1000, /* for the service's next process to take over */
};

struct drop {
	uint64_t ticket;
	uint64_t id;
	uint64_t size;
	uint64_t offset;
	bool is_of_page; /* drop only the one at offset */
};

/* The message ends after the name's NUL. */
struct expiry {
	uint64_t ticket;
	uint64_t dir; /* from here on, struct fuse_notify_inval_entry_out */
	uint32_t len;
	uint32_t flags;
	char name[NAME_MAX + 1];
};

/* Shared by the dropper and all workers. Tickets are served in order. */
struct dropper_queue {
	uint64_t sent;
	_Atomic uint64_t done;
	_Atomic uint32_t futex; /* changes after done */
};

static struct {
	struct fuse_session *se;
	struct dropper_queue *shared;
	struct dropper_queue *names;
	int socket;
	int names_socket;
	_Atomic bool is_expiring; /* in the dropper */
	_Atomic unsigned waiters;
	pthread_mutex_t lock; /* protects shared->sent and has_failed */
	bool has_failed;
} state = {.socket = -1, .lock = PTHREAD_MUTEX_INITIALIZER};

/* --- the dropper */

/* Send a reply, or with unique 0 a notification. The kernel refuses it only if
 * it has forgotten the request or the inode. */
static void dropper_write(uint64_t unique, int32_t code, void *p, size_t len)
{
	struct fuse_out_header head = {
	    (uint32_t)(sizeof(head) + len), code, unique};
	const struct iovec v[] = {{&head, sizeof(head)}, {p, len}};
	ssize_t written = writev(fuse_session_fd(state.se), v, 2);

	(void)written;
}

/* Only a store raises the size, and the kernel ignores an empty one. It sets
 * the size before it copies the data (fuse_notify_store() in fs/fuse/dev.c), so
 * a byte at an invalid address does that without changing any content. */
static void dropper_raise(struct fuse_session *se, uint64_t id, uint64_t size)
{
	struct fuse_notify_store_out last = {
	    .nodeid = id, .offset = size - 1, .size = 1};
	struct fuse_out_header head = {
	    sizeof(head) + sizeof(last) + 1, FUSE_NOTIFY_STORE, 0};
	const struct iovec v[] = {
	    {&head, sizeof(head)}, {&last, sizeof(last)}, {NULL, 1}};
	ssize_t written = writev(fuse_session_fd(se), v, 3);

	(void)written; /* EFAULT */
}

static void dropper_drop(const struct drop *d)
{
	struct fuse_notify_inval_inode_out range = {
	    .ino = d->id, .off = (int64_t)d->offset, .len = d->is_of_page};

	dropper_write(0, FUSE_NOTIFY_INVAL_INODE, &range, sizeof(range));
	if (!d->size)
		return;
	dropper_raise(state.se, d->id, d->size);
	/* That has left a page, which would split the next readahead in two. */
	dropper_write(0, FUSE_NOTIFY_INVAL_INODE, &range, sizeof(range));
}

static void dropper_finish(struct dropper_queue *q, uint64_t ticket)
{
	q->done = ticket;
	q->futex++;
	(void)syscall(SYS_futex, &q->futex, FUTEX_WAKE, INT_MAX, NULL, NULL, 0);
}

static void *dropper_expire_names(void *arg)
{
	struct expiry e;
	ssize_t len;

	while ((len = recv(state.names_socket, &e, sizeof(e), 0)) > 0) {
		state.is_expiring = true;
		dropper_write(0, FUSE_NOTIFY_INVAL_ENTRY, &e.dir,
		    (size_t)len - offsetof(struct expiry, dir));
		state.is_expiring = false;
		dropper_finish(state.names, e.ticket);
	}
	return arg;
}

/* If the process outlives all workers, a drop is waiting for a request. */
static void *dropper_rescue(void *arg)
{
	const size_t size = (CHANNEL_DATA_PAGES + 1) * (size_t)getpagesize();
	struct fuse_in_header *rq;

	while (poll(&(struct pollfd){.fd = state.socket}, 1, -1) < 1)
		;
	(void)poll(NULL, 0, TAKEOVER_MS);
	rq = tally_alloc(size);
	dropper_write(0, SUPERVISOR_NOTIFY_RESEND, NULL, 0);
	while (read(fuse_session_fd(state.se), rq, size) > 0)
		if (rq->opcode == FUSE_READ || rq->opcode == FUSE_WRITE ||
		    state.is_expiring)
			dropper_write(rq->unique, -ENOTCONN, NULL, 0);
	return arg;
}

[[noreturn]] static void dropper_main(int socket, int names_socket)
{
	pthread_t rescuer, expirer;
	sigset_t all;
	struct drop d;

	/* Signals for tallyfs, by group or by name, are not meant for it. */
	(void)sigfillset(&all);
	(void)sigprocmask(SIG_BLOCK, &all, NULL);
	(void)setsid();
	(void)prctl(PR_SET_NAME, "page-dropper");
	state.socket = socket;
	state.names_socket = names_socket;
	if (pthread_create(&rescuer, NULL, dropper_rescue, NULL) ||
	    pthread_detach(rescuer) ||
	    pthread_create(&expirer, NULL, dropper_expire_names, NULL))
		_exit(1);
	while (recv(socket, &d, sizeof(d), 0) > 0) {
		dropper_drop(&d);
		dropper_finish(state.shared, d.ticket);
	}
	(void)pthread_join(expirer, NULL); /* which may need the rescuer */
	_exit(0);
}

/* --- the check of the kernel */

enum { TRIAL_ID = FUSE_ROOT_ID + 1, TRIAL_SIZE = 5000 };

static void dropper_trial_lookup(fuse_req_t req, fuse_ino_t, const char *)
{
	const struct fuse_entry_param empty = {
	    .ino = TRIAL_ID, .attr = {.st_mode = S_IFREG, .st_nlink = 1}};

	(void)fuse_reply_entry(req, &empty);
}

/* Check that the size of a file in se, which is mounted on dir, rises. Returns
 * NULL, or what went wrong. */
static const char *dropper_trial(struct fuse_session *se, const char *dir)
{
	const pid_t server = fork();
	struct statx st = {};
	const char *problem = NULL;
	char *path;
	int fd;

	if (server < 0)
		tally_die("cannot mount", "fork", tally_err_from_errno(errno));
	if (server == 0) {
		(void)prctl(PR_SET_PDEATHSIG, SIGKILL);
		_exit(fuse_session_loop(se));
	}
	path = tally_format("%s/file", dir);
	fd = open(path, O_PATH);
	if (fd >= 0)
		dropper_raise(se, TRIAL_ID, TRIAL_SIZE);
	if (fd < 0 ||
	    statx(fd, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_SIZE, &st))
		problem = strerror(errno);
	else if (st.stx_size != TRIAL_SIZE)
		problem =
		    "this kernel does not raise a file's size at FUSE_NOTIFY_STORE, "
		    "so reads after a lock could be wrong; use another kernel";
	(void)close(fd);
	(void)kill(server, SIGKILL);
	(void)waitpid(server, NULL, 0);
	free(path);
	return problem;
}

bool dropper_check_kernel(const char *mountpoint)
{
	const struct fuse_lowlevel_ops ops = {.lookup = dropper_trial_lookup};
	char name[] = "tallyfs-trial", temporary[] = "/tmp/tallyfs-XXXXXX";
	struct fuse_args args = FUSE_ARGS_INIT(1, (char *[]){name});
	struct fuse_session *se =
	    fuse_session_new(&args, &ops, sizeof(ops), NULL);
	bool has_temporary, uses_temporary, works = false;
	sigset_t all, old;

	/* An interruption would leave a dead mount. */
	(void)sigfillset(&all);
	(void)sigprocmask(SIG_BLOCK, &all, &old);
	/* Prefer a place where no program is waiting for a mount. */
	has_temporary = mkdtemp(temporary);
	uses_temporary =
	    has_temporary && fuse_session_mount(se, temporary) == 0;
	if (uses_temporary || fuse_session_mount(se, mountpoint) == 0) {
		const char *problem =
		    dropper_trial(se, uses_temporary ? temporary : mountpoint);

		fuse_session_unmount(se);
		works = !problem;
		if (problem)
			(void)fprintf(stderr,
			    "tallyfs: a trial mount has failed: %s\n", problem);
	}
	fuse_session_destroy(se);
	fuse_opt_free_args(&args);
	if (has_temporary)
		(void)rmdir(temporary);
	(void)sigprocmask(SIG_SETMASK, &old, NULL);
	return works;
}

/* --- the supervisor and its workers */

static void dropper_report(void)
{
	if (!state.has_failed)
		tally_log(TALLY_LOG_ERROR,
		    "cannot drop cached pages: reads of changing blobs may be wrong; mount again",
		    F_STR("error", strerror(errno)), F_END);
	state.has_failed = true;
}

void dropper_start(struct fuse_session *se)
{
	void *p = mmap(NULL, 2 * sizeof(*state.shared), PROT_READ | PROT_WRITE,
	    MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	int ends[2], names[2];
	pid_t child;

	if (p == MAP_FAILED ||
	    socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) ||
	    socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, names)) {
		dropper_report();
		return;
	}
	state.se = se;
	state.shared = p;
	state.names = state.shared + 1;
	/* Fork twice, so that the worker is the supervisor's only child. */
	child = fork();
	if (child == 0) {
		(void)close(ends[0]);
		(void)close(names[0]);
		if (fork() == 0)
			dropper_main(ends[1], names[1]);
		_exit(0);
	}
	(void)close(ends[1]);
	(void)close(names[1]);
	state.socket = ends[0];
	state.names_socket = names[0];
	if (child > 0)
		(void)waitpid(child, NULL, 0);
}

static uint64_t dropper_enqueue(struct drop d)
{
	if (!state.shared)
		return 0;
	(void)pthread_mutex_lock(&state.lock);
	d.ticket = ++state.shared->sent;
	if (send(state.socket, &d, sizeof(d), MSG_DONTWAIT | MSG_NOSIGNAL) <
	    0) {
		dropper_report();
		d.ticket = 0;
	}
	(void)pthread_mutex_unlock(&state.lock);
	return d.ticket;
}

uint64_t dropper_send(uint64_t id, uint64_t size)
{
	return dropper_enqueue((struct drop){.id = id, .size = size});
}

uint64_t dropper_send_page(uint64_t id, uint64_t offset)
{
	return dropper_enqueue(
	    (struct drop){.id = id, .offset = offset, .is_of_page = true});
}

/* Sleep until q's futex differs from "seen", for at most timeout_ns. */
static void dropper_sleep(
    struct dropper_queue *q, uint32_t seen, tally_nsec timeout_ns)
{
	(void)syscall(SYS_futex, &q->futex, FUTEX_WAIT, seen,
	    &(struct timespec){.tv_nsec = timeout_ns}, NULL, 0);
}

uint64_t dropper_send_name(uint64_t dir, const char *name)
{
	struct expiry e = {
	    .dir = dir, .len = (uint32_t)strlen(name), .flags = EXPIRE_ONLY};

	if (!state.names)
		return 0;
	memcpy(e.name, name, e.len);
	e.ticket = ++state.names->sent;
	if (send(state.names_socket, &e,
		offsetof(struct expiry, name) + e.len + 1,
		MSG_DONTWAIT | MSG_NOSIGNAL) < 0)
		return 0;
	return e.ticket;
}

bool dropper_has_expired(uint64_t ticket)
{
	return ticket && state.names->done >= ticket;
}

void dropper_wait_for_name(uint64_t ticket, tally_msec timeout_ms)
{
	const tally_msec until_ms = tally_clock_mono_ms() + timeout_ms;

	do {
		const uint32_t seen = state.names->futex;

		if (dropper_has_expired(ticket))
			return;
		dropper_sleep(state.names, seen, timeout_ms * NS_PER_MS);
	} while (tally_clock_mono_ms() < until_ms);
}

static bool dropper_is_running(void)
{
	return poll(&(struct pollfd){.fd = state.socket}, 1, 0) < 1;
}

void dropper_wait(const struct caller *c, uint64_t ticket)
{
	tally_msec until;

	if (!ticket || state.shared->done >= ticket)
		return;
	until = tally_clock_mono_ms() + WAIT_MS;
	for (bool may_wait = ++state.waiters <= WAITERS_MAX; may_wait;) {
		const uint32_t seen = state.shared->futex;

		may_wait = state.shared->done < ticket &&
			   dropper_is_running() &&
			   !(c && caller_is_interrupted(c)) &&
			   !fuse_session_exited(state.se) &&
			   tally_clock_mono_ms() < until;
		if (may_wait)
			dropper_sleep(state.shared, seen, EXIT_POLL_NS);
	}
	state.waiters--;
}
