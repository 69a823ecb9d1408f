// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/supervisor/supervisor.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/libc.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/notify.h"
#include "fs/util/tree.h"

/* From FUSE 7.40, which is newer than some installed linux/fuse.h. */
static const uint64_t SUPERVISOR_UNIQUE_RESEND = UINT64_C(1) << 63;
static const uint32_t SUPERVISOR_HAS_RESEND = 1u << 7; /* in flags2 */

/* An object's number is its address, tagged with the worker's generation. */
enum { SUPERVISOR_TAG_BIT = 48, SUPERVISOR_TAG_MAX = 0xffff };

/* Shared by the supervisor and its workers. Pages are allocated on
 * first use. */
struct supervisor_shared {
	uint64_t stamp; /* identifies the layout */
	uint64_t id;
	uint32_t generation;
	uint32_t ninodes; /* all later records are unused */
	uint32_t nhandles;
	bool has_clone; /* the last worker's requests ended with it */
	uint64_t session;
	struct supervisor_init init; /* the kernel's INIT request */
	struct supervisor_inode inodes[SUPERVISOR_INODES_MAX];
	struct supervisor_handle handles[SUPERVISOR_HANDLES_MAX];
};

/* Maps a number issued by an earlier worker to an object of this one. */
struct supervisor_pair {
	uint64_t number;
	void *object;
};

static struct {
	struct supervisor_shared *shared;
	int fd;                /* backs shared */
	pid_t parent;          /* the supervisor; 0 in the supervisor itself */
	bool is_inherited;     /* the mount was inherited */
	bool is_stopping;      /* a termination signal was forwarded */
	bool suspects_request; /* a request may be causing the crashes */
	pthread_mutex_t lock;  /* protects the allocation of records */
	uint32_t free_inode;   /* no inode record before this one is free */
	/* Index + 1 of the first free handle record, or 0. They are linked
	 * through their inode fields. */
	uint64_t free_handle;
	struct supervisor_pair *pairs;
	size_t npairs;
} state = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* Which inode records are allocated. A free one holds no information, so that
 * its page can be released; it then reads as zeros. Protected by state.lock. */
static bool supervisor_used[SUPERVISOR_INODES_MAX];

static const char supervisor_fuse_name[] = "tallyfs-fuse";
static const char supervisor_records_name[] = "tallyfs-records";

static thread_local uint64_t supervisor_unique;

/* Records are raw structs, so only a build with the same layout can
 * read them. */
static uint64_t supervisor_stamp(void)
{
	return tree_stamp() ^ sizeof(struct supervisor_shared);
}

static bool supervisor_can_resend(void)
{
	const struct fuse_init_in *in = &state.shared->init.in;

	return (in->flags & FUSE_INIT_EXT) &&
	       (in->flags2 & SUPERVISOR_HAS_RESEND);
}

static bool supervisor_can_restart(void)
{
	return supervisor_can_resend() || state.shared->has_clone;
}

/* Replace this worker's fuse_fd by a clone. Closing that aborts the requests
 * read from it but keeps the mount; see fuse_dev_release() in the kernel. */
static void supervisor_clone(int fuse_fd)
{
	uint32_t of = (uint32_t)fuse_fd;
	int fd = open("/dev/fuse", O_RDWR | O_CLOEXEC);

	state.shared->has_clone = fd >= 0 &&
				  ioctl(fd, FUSE_DEV_IOC_CLONE, &of) == 0 &&
				  dup3(fd, fuse_fd, O_CLOEXEC) >= 0;
	if (!state.shared->has_clone)
		tally_log(TALLY_LOG_WARN,
		    "cannot clone /dev/fuse: the mount may not survive a crash",
		    F_STR("error", strerror(errno)), F_END);
	if (fd >= 0)
		(void)close(fd);
}

static int supervisor_new_records(void)
{
	int fd = memfd_create(supervisor_records_name, MFD_CLOEXEC);

	if (fd >= 0 && ftruncate(fd, sizeof(struct supervisor_shared)) < 0) {
		(void)close(fd);
		return -1;
	}
	return fd;
}

/* Whether inherited records have this build's layout. */
static bool supervisor_has_our_layout(int fd)
{
	uint64_t stamp = 0;
	struct stat st;

	return fd >= 0 && fstat(fd, &st) == 0 &&
	       st.st_size == sizeof(struct supervisor_shared) &&
	       pread(fd, &stamp, sizeof(stamp), 0) == sizeof(stamp) &&
	       stamp == supervisor_stamp();
}

/* Takes ownership of fd. */
static bool supervisor_map(int fd)
{
	void *p = MAP_FAILED;

	if (fd >= 0)
		p = mmap(NULL, sizeof(struct supervisor_shared),
		    PROT_READ | PROT_WRITE, MAP_SHARED | MAP_NORESERVE, fd, 0);
	if (p == MAP_FAILED) {
		if (fd >= 0)
			(void)close(fd);
		return false;
	}
	state.shared = p;
	state.fd = fd;
	return true;
}

static void supervisor_drop(const char *name)
{
	int err = notify_drop_fd(name);

	if (err)
		tally_log(TALLY_LOG_WARN,
		    "cannot remove a descriptor from the service manager",
		    F_ERR(err), F_END);
}

int supervisor_init(bool is_mounted)
{
	int fuse = notify_take_fd(supervisor_fuse_name);
	int records = notify_take_fd(supervisor_records_name);

	state.is_inherited =
	    is_mounted && fuse >= 0 && supervisor_has_our_layout(records);
	if (records >= 0 && !state.is_inherited)
		(void)close(records);
	if (state.is_inherited)
		state.is_inherited =
		    supervisor_map(records) && supervisor_can_restart();
	if (state.is_inherited)
		return fuse;
	supervisor_fini();
	if (fuse >= 0)
		supervisor_drop(supervisor_fuse_name);
	if (records >= 0)
		supervisor_drop(supervisor_records_name);
	if (!supervisor_map(supervisor_new_records())) {
		tally_log(TALLY_LOG_WARN,
		    "cannot allocate recovery records: the mount will not survive a crash",
		    F_STR("error", strerror(errno)), F_END);
		return fuse;
	}
	state.shared->stamp = supervisor_stamp();
	if (getentropy(&state.shared->id, sizeof(uint64_t)))
		state.shared->id = 0;
	return fuse;
}

bool supervisor_is_inherited(void)
{
	return state.is_inherited;
}

void supervisor_store_fds(int fuse_fd)
{
	int err = notify_keep_fd(supervisor_fuse_name, fuse_fd);

	if (!err && state.shared)
		err = notify_keep_fd(supervisor_records_name, state.fd);
	if (err)
		tally_log(TALLY_LOG_WARN,
		    "cannot store the mount in the service manager", F_ERR(err),
		    F_END);
}

void supervisor_remove_fds(void)
{
	supervisor_drop(supervisor_fuse_name);
	supervisor_drop(supervisor_records_name);
}

uint64_t supervisor_id(void)
{
	return state.shared ? state.shared->id : 0;
}

/* --- requests */

struct supervisor_init *supervisor_init_request(void)
{
	static struct supervisor_init unshared;

	return state.shared ? &state.shared->init : &unshared;
}

void supervisor_take_request(uint64_t unique)
{
	supervisor_unique = unique;
}

uint64_t supervisor_request(void)
{
	return supervisor_unique & ~SUPERVISOR_UNIQUE_RESEND;
}

bool supervisor_is_resent(void)
{
	return supervisor_unique & SUPERVISOR_UNIQUE_RESEND;
}

/* --- processes */

/* Wait for the worker to end, forwarding termination signals to it. */
static int supervisor_wait(pid_t child, const sigset_t *signals)
{
	int status, sig;

	for (;;) {
		pid_t pid = waitpid(child, &status, WNOHANG);

		if (pid == child)
			return status;
		if (sigwait(signals, &sig) == 0 && sig != SIGCHLD) {
			state.is_stopping = true;
			(void)kill(child, SIGTERM);
		}
	}
}

/* Record and log a crash, and decide whether to start another worker. */
static bool supervisor_should_restart(
    int status, tally_msec crashes[SUPERVISOR_CRASHES_MAX])
{
	tally_msec now = tally_clock_mono_ms();
	const char *why = NULL;
	int before = 0;

	for (int i = 0; i < SUPERVISOR_CRASHES_MAX; i++)
		before += crashes[i] &&
			  now - crashes[i] < SUPERVISOR_WINDOW_S * MS_PER_S;
	crashes[state.shared->generation % SUPERVISOR_CRASHES_MAX] = now;
	/* Abort pending requests before the restarts are used up. */
	state.suspects_request = before + 2 >= SUPERVISOR_CRASHES_MAX;
	if (state.is_stopping)
		why = "a stop was requested";
	else if (!supervisor_can_restart())
		why = "this kernel cannot resend or abort pending requests";
	else if (before == SUPERVISOR_CRASHES_MAX)
		why = "too many crashes";
	tally_log(TALLY_LOG_CRITICAL,
	    why ? "worker crashed; unmounting"
		: "worker crashed; restarting it",
	    F_STR("signal", strsignal(WTERMSIG(status))),
	    F_STR("reason", why ? why : "the mount was kept"), F_END);
	return !why;
}

/* Find the records that the previous worker left unused. */
static void supervisor_find_free(void)
{
	struct supervisor_shared *s = state.shared;

	for (uint32_t i = 0; i < s->ninodes; i++)
		supervisor_used[i] = s->inodes[i].id != 0;
	for (uint32_t i = 0; i < s->nhandles; i++) {
		if (s->handles[i].fh)
			continue;
		s->handles[i].inode = state.free_handle;
		state.free_handle = i + 1;
	}
}

static void supervisor_become_worker(pid_t parent)
{
	state.shared->generation++;
	state.parent = parent;
	supervisor_find_free();
	(void)prctl(PR_SET_PDEATHSIG, SIGTERM);
	if (getppid() != parent)
		(void)raise(SIGTERM);
}

bool supervisor_is_service(void)
{
	const char *most = getenv("FDSTORE"); /* systemd.exec(5) */

	return most && atoi(most) >= 2;
}

bool supervisor_has_handed_over(void)
{
	return state.parent && getppid() != state.parent &&
	       supervisor_is_service();
}

bool supervisor_serve(void)
{
	tally_msec crashes[SUPERVISOR_CRASHES_MAX] = {0};
	const pid_t parent = getpid();
	sigset_t signals, old;
	pid_t child;
	int status;

	if (!state.shared)
		return true;
	(void)sigemptyset(&signals);
	(void)sigaddset(&signals, SIGCHLD);
	(void)sigaddset(&signals, SIGTERM);
	(void)sigaddset(&signals, SIGINT);
	(void)sigaddset(&signals, SIGHUP);
	(void)sigprocmask(SIG_BLOCK, &signals, &old);
	do {
		child = fork();
		if (child < 0)
			tally_die("cannot serve", "fork",
			    tally_err_from_errno(errno));
		if (child == 0) {
			(void)sigprocmask(SIG_SETMASK, &old, NULL);
			supervisor_become_worker(parent);
			return true;
		}
		status = supervisor_wait(child, &signals);
	} while (
	    WIFSIGNALED(status) && supervisor_should_restart(status, crashes));
	if (WIFEXITED(status)) { /* the worker has unmounted */
		supervisor_remove_fds();
		_exit(WEXITSTATUS(status));
	}
	(void)sigprocmask(SIG_SETMASK, &old, NULL);
	return false;
}

uint64_t supervisor_generation(void)
{
	return state.shared ? state.shared->generation : 0;
}

void supervisor_attach(int fuse_fd)
{
	struct fuse_out_header resend = {
	    .len = sizeof(resend), .error = SUPERVISOR_NOTIFY_RESEND};

	if (!state.shared)
		return;
	if (state.suspects_request || !supervisor_can_resend())
		supervisor_clone(fuse_fd);
	if (supervisor_generation() > 1 && supervisor_can_resend() &&
	    write(fuse_fd, &resend, sizeof(resend)) < 0)
		tally_log(TALLY_LOG_ERROR,
		    "cannot have the kernel resend pending requests",
		    F_STR("error", strerror(errno)), F_END);
}

/* --- recovery records */

/* Return the first such inode record at or after "from", or else ninodes. */
static uint32_t supervisor_find_inode(uint32_t from, bool is_used)
{
	const uint32_t end = state.shared->ninodes;
	const bool *p =
	    memchr(supervisor_used + from, is_used ? 1 : 0, end - from);

	return p ? (uint32_t)(p - supervisor_used) : end;
}

/* Taking the first free record concentrates the used ones in few pages. */
struct supervisor_inode *supervisor_inode_new(void)
{
	struct supervisor_shared *s = state.shared;
	struct supervisor_inode *n = NULL;

	if (!s)
		return NULL;
	(void)pthread_mutex_lock(&state.lock);
	state.free_inode = supervisor_find_inode(state.free_inode, false);
	if (state.free_inode < SUPERVISOR_INODES_MAX) {
		supervisor_used[state.free_inode] = true;
		n = &s->inodes[state.free_inode++];
		s->ninodes = MAX(s->ninodes, state.free_inode);
	}
	(void)pthread_mutex_unlock(&state.lock);
	return n;
}

void supervisor_inode_free(struct supervisor_inode *n)
{
	uint32_t index;

	if (!n)
		return;
	index = (uint32_t)(n - state.shared->inodes);
	n->id = 0;
	(void)pthread_mutex_lock(&state.lock);
	supervisor_used[index] = false;
	state.free_inode = MIN(state.free_inode, index);
	(void)pthread_mutex_unlock(&state.lock);
}

/* Release the pages that lie wholly within the inode records [from, to). */
static void supervisor_release_range(uint32_t from, uint32_t to)
{
	const size_t page = (size_t)getpagesize();
	const size_t base = offsetof(struct supervisor_shared, inodes);
	const size_t size = sizeof(struct supervisor_inode);
	const size_t start = (base + from * size + page - 1) / page * page;
	const size_t end = (base + to * size) / page * page;
	static bool has_warned;

	if (start >= end)
		return;
	if (madvise((char *)state.shared + start, end - start, MADV_REMOVE) ==
	    0)
		return;
	if (!has_warned)
		tally_log(TALLY_LOG_WARN,
		    "cannot release the memory of unused recovery records",
		    F_STR("error", strerror(errno)), F_END);
	has_warned = true;
}

void supervisor_release_records(void)
{
	struct supervisor_shared *s = state.shared;

	if (!s)
		return;
	(void)pthread_mutex_lock(&state.lock);
	for (uint32_t to = state.free_inode; to < s->ninodes;) {
		const uint32_t from = supervisor_find_inode(to, false);

		to = supervisor_find_inode(from, true);
		supervisor_release_range(from, to);
		if (to ==
		    s->ninodes) /* a restarted worker need not read these */
			s->ninodes = from;
	}
	(void)pthread_mutex_unlock(&state.lock);
}

struct supervisor_handle *supervisor_handle_new(void)
{
	struct supervisor_shared *s = state.shared;
	struct supervisor_handle *h = NULL;

	if (!s)
		return NULL;
	(void)pthread_mutex_lock(&state.lock);
	if (state.free_handle) {
		h = &s->handles[state.free_handle - 1];
		state.free_handle = h->inode;
	} else if (s->nhandles < SUPERVISOR_HANDLES_MAX) {
		h = &s->handles[s->nhandles++];
	}
	(void)pthread_mutex_unlock(&state.lock);
	return h;
}

void supervisor_handle_free(struct supervisor_handle *h)
{
	if (!h)
		return;
	h->fh = 0;
	(void)pthread_mutex_lock(&state.lock);
	h->inode = state.free_handle;
	state.free_handle = (uint64_t)(h - state.shared->handles) + 1;
	(void)pthread_mutex_unlock(&state.lock);
}

struct supervisor_inode *supervisor_inode_next(uint32_t *at)
{
	while (*at < state.shared->ninodes) {
		struct supervisor_inode *n = &state.shared->inodes[(*at)++];

		if (n->id)
			return n;
	}
	return NULL;
}

struct supervisor_handle *supervisor_handle_next(uint32_t *at)
{
	while (*at < state.shared->nhandles) {
		struct supervisor_handle *h = &state.shared->handles[(*at)++];

		if (h->fh)
			return h;
	}
	return NULL;
}

uint64_t *supervisor_session(void)
{
	static uint64_t unshared;

	return state.shared ? &state.shared->session : &unshared;
}

/* --- object numbers */

uint64_t supervisor_number(const void *p)
{
	uint64_t tag = supervisor_generation() % SUPERVISOR_TAG_MAX;

	return tag << SUPERVISOR_TAG_BIT | (uintptr_t)p;
}

void supervisor_adopt(uint64_t number, void *object)
{
	state.pairs = tally_realloc(
	    state.pairs, (state.npairs + 1) * sizeof(*state.pairs));
	state.pairs[state.npairs++] =
	    (struct supervisor_pair){.number = number, .object = object};
}

void *supervisor_object(uint64_t number)
{
	if (number >> SUPERVISOR_TAG_BIT ==
	    supervisor_generation() % SUPERVISOR_TAG_MAX)
		return (void *)(uintptr_t)(number ^
					   supervisor_number(NULL)); // NOLINT
	for (size_t i = 0; i < state.npairs; i++)
		if (state.pairs[i].number == number)
			return state.pairs[i].object;
	return NULL;
}

void supervisor_fini(void)
{
	free(state.pairs);
	state.pairs = NULL;
	state.npairs = 0;
	if (state.shared) {
		(void)munmap(state.shared, sizeof(*state.shared));
		(void)close(state.fd);
	}
	state.shared = NULL;
}
