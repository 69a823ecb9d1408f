// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/supervisor/supervisor.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/notify.h"
#include "fs/util/tree.h"

/* Of FUSE 7.40, which is newer than some linux/fuse.h. */
static const int32_t HOLD_NOTIFY_RESEND = 7;
static const uint64_t HOLD_UNIQUE_RESEND = UINT64_C(1) << 63;
static const uint32_t HOLD_HAS_RESEND = 1u << 7; /* in flags2 */

enum {
	HOLD_TAG_BIT = 48, /* addresses are shorter */
	HOLD_TAG_MAX = 0xffff,
	HOLD_MS_PER_S = 1000
};

struct supervisor_init {
	struct fuse_in_header head;
	struct fuse_init_in in;
};

/* Of holder and child. Pages of it come into being when they are written. */
struct hold_shared {
	uint64_t stamp; /* of the program that has made it */
	uint64_t id;
	uint32_t generation;
	uint32_t ninodes; /* so many were ever used */
	uint32_t nhandles;
	bool has_clone; /* who has served last: no caller waits for it */
	uint64_t session;
	struct supervisor_init init; /* as the kernel has sent it */
	struct supervisor_inode inodes[SUPERVISOR_INODES_MAX];
	struct supervisor_handle handles[SUPERVISOR_HANDLES_MAX];
};

/* An object of this process for a number that one before has given. */
struct hold_pair {
	uint64_t number;
	void *object;
};

static struct {
	struct hold_shared *shared;
	int fd;       /* of the same, for the service manager */
	pid_t holder; /* 0: this is it */
	bool is_left; /* by a process before this one and its children */
	bool is_wary; /* so many have died that a request may be to blame */
	_Atomic int clone; /* of /dev/fuse, which no other process has; or -1 */
	pthread_mutex_t lock; /* of what follows, in the child */
	/* Number and one of the first free note, 0 = none; linked by parent and
	 * inode. */
	uint64_t free_inode;
	uint64_t free_handle;
	struct hold_pair *pairs;
	size_t npairs;
} hold = {.clone = -1, .lock = PTHREAD_MUTEX_INITIALIZER};

static const char hold_fuse_name[] = "tallyfs-fuse";
static const char hold_notes_name[] = "tallyfs-notes";

static _Thread_local uint64_t hold_unique;

/* Notes are read as they lie in memory, so only by the same program. */
static uint64_t hold_stamp(void)
{
	return tree_stamp() ^ sizeof(struct hold_shared);
}

static bool hold_can_resend(void)
{
	const struct fuse_init_in *in = &hold.shared->init.in;

	return (in->flags & FUSE_INIT_EXT) && (in->flags2 & HOLD_HAS_RESEND);
}

static bool hold_can_go_on(void)
{
	return hold_can_resend() || hold.shared->has_clone;
}

/* What was read from a clone is ended when that is closed, and the mount stays:
 * fuse_dev_release() in the kernel's fs/fuse/dev.c. */
static void hold_clone(int fuse_fd)
{
	uint32_t of = (uint32_t)fuse_fd;
	int fd = open("/dev/fuse", O_RDWR | O_CLOEXEC);

	hold.shared->has_clone =
	    fd >= 0 && ioctl(fd, FUSE_DEV_IOC_CLONE, &of) == 0;
	if (hold.shared->has_clone) {
		hold.clone = fd;
		return;
	}
	tally_log(TALLY_LOG_WARN,
	    "cannot clone /dev/fuse: the mount may not survive a crash",
	    F_STR("error", strerror(errno)), F_END);
	if (fd >= 0)
		(void)close(fd);
}

static int hold_new_notes(void)
{
	int fd = memfd_create(hold_notes_name, MFD_CLOEXEC);

	if (fd >= 0 && ftruncate(fd, sizeof(struct hold_shared)) < 0) {
		(void)close(fd);
		return -1;
	}
	return fd;
}

/* Are these notes, which the service has left, of this kind? */
static bool hold_is_known(int fd)
{
	uint64_t stamp = 0;
	struct stat st;

	return fd >= 0 && fstat(fd, &st) == 0 &&
	       st.st_size == sizeof(struct hold_shared) &&
	       pread(fd, &stamp, sizeof(stamp), 0) == sizeof(stamp) &&
	       stamp == hold_stamp();
}

/* Takes fd. */
static bool hold_map(int fd)
{
	void *p = MAP_FAILED;

	if (fd >= 0)
		p = mmap(NULL, sizeof(struct hold_shared),
		    PROT_READ | PROT_WRITE, MAP_SHARED | MAP_NORESERVE, fd, 0);
	if (p == MAP_FAILED) {
		if (fd >= 0)
			(void)close(fd);
		return false;
	}
	hold.shared = p;
	hold.fd = fd;
	return true;
}

static void hold_drop(const char *name)
{
	int err = notify_drop_fd(name);

	if (err)
		tally_log(TALLY_LOG_WARN,
		    "the service manager goes on keeping a mount that is gone",
		    F_ERR(err), F_END);
}

int supervisor_init(bool is_mounted)
{
	int fuse = notify_take_fd(hold_fuse_name);
	int notes = notify_take_fd(hold_notes_name);

	hold.is_left = is_mounted && fuse >= 0 && hold_is_known(notes);
	if (notes >= 0 && !hold.is_left)
		(void)close(notes);
	if (hold.is_left)
		hold.is_left = hold_map(notes) && hold_can_go_on();
	if (hold.is_left)
		return fuse;
	supervisor_fini();
	if (fuse >= 0)
		hold_drop(hold_fuse_name);
	if (notes >= 0)
		hold_drop(hold_notes_name);
	if (!hold_map(hold_new_notes())) {
		tally_log(TALLY_LOG_WARN,
		    "no memory for notes: the mount will not survive a crash",
		    F_STR("error", strerror(errno)), F_END);
		return fuse;
	}
	hold.shared->stamp = hold_stamp();
	if (getentropy(&hold.shared->id, sizeof(uint64_t)))
		hold.shared->id = 0;
	return fuse;
}

bool supervisor_is_left(void)
{
	return hold.is_left;
}

void supervisor_keep(int fuse_fd)
{
	int err = notify_keep_fd(hold_fuse_name, fuse_fd);

	if (!err && hold.shared)
		err = notify_keep_fd(hold_notes_name, hold.fd);
	if (err)
		tally_log(TALLY_LOG_WARN,
		    "the service manager does not keep the mount", F_ERR(err),
		    F_END);
}

void supervisor_forget(void)
{
	hold_drop(hold_fuse_name);
	hold_drop(hold_notes_name);
}

uint64_t supervisor_id(void)
{
	return hold.shared ? hold.shared->id : 0;
}

/* --- requests */

void supervisor_take_request(int fuse_fd, const void *buf, size_t len)
{
	const struct fuse_in_header *head = buf;

	if (!hold.shared || len < sizeof(*head))
		return;
	hold_unique = head->unique & ~HOLD_UNIQUE_RESEND;
	if (head->opcode != FUSE_INIT)
		return;
	memcpy(&hold.shared->init, buf,
	    len < sizeof(hold.shared->init) ? len : sizeof(hold.shared->init));
	if (!hold_can_resend())
		hold_clone(fuse_fd);
}

int supervisor_device(int fuse_fd, uint64_t answers)
{
	return hold.clone < 0 || answers == hold.shared->init.head.unique
		   ? fuse_fd
		   : hold.clone;
}

uint64_t supervisor_request(void)
{
	return hold_unique;
}

/* --- processes */

/* Until the child ends; it is told of signals that are to end the mount. */
static int hold_wait(pid_t child, const sigset_t *signals)
{
	int status, sig;

	for (;;) {
		pid_t pid = waitpid(child, &status, WNOHANG);

		if (pid == child)
			return status;
		if (sigwait(signals, &sig) == 0 && sig != SIGCHLD)
			(void)kill(child, SIGTERM);
	}
}

/* May another child go on where this one has died? */
static bool hold_may_go_on(
    int status, tally_msec crashes[SUPERVISOR_CRASHES_MAX])
{
	tally_msec now = tally_clock_mono_ms();
	const char *why = NULL;
	int before = 0;

	for (int i = 0; i < SUPERVISOR_CRASHES_MAX; i++)
		before += crashes[i] &&
			  now - crashes[i] < SUPERVISOR_CALM_S * HOLD_MS_PER_S;
	crashes[hold.shared->generation % SUPERVISOR_CRASHES_MAX] = now;
	/* the one after the next would be the last */
	hold.is_wary = before + 2 >= SUPERVISOR_CRASHES_MAX;
	if (!hold_can_go_on())
		why = "this kernel would leave its callers waiting";
	else if (before == SUPERVISOR_CRASHES_MAX)
		why = "it does so again and again";
	tally_log(TALLY_LOG_ERROR,
	    why ? "tallyfs has died, and the mount ends"
		: "tallyfs has died, and another one goes on",
	    F_STR("signal", strsignal(WTERMSIG(status))),
	    F_STR("reason", why ? why : "the mount was kept"), F_END);
	return !why;
}

/* Notes that nobody before has used, or needs any more. */
static void hold_find_free(void)
{
	struct hold_shared *s = hold.shared;

	for (uint32_t i = 0; i < s->ninodes; i++) {
		if (s->inodes[i].id)
			continue;
		s->inodes[i].parent = hold.free_inode;
		hold.free_inode = i + 1;
	}
	for (uint32_t i = 0; i < s->nhandles; i++) {
		if (s->handles[i].fh)
			continue;
		s->handles[i].inode = hold.free_handle;
		hold.free_handle = i + 1;
	}
}

static void hold_be_child(pid_t holder)
{
	hold.shared->generation++;
	hold.holder = holder;
	hold_find_free();
	(void)prctl(PR_SET_PDEATHSIG, SIGTERM);
	if (getppid() != holder)
		(void)raise(SIGTERM);
}

bool supervisor_is_kept(void)
{
	const char *most = getenv("FDSTORE"); /* systemd.exec(5) */

	return hold.holder && getppid() != hold.holder && most &&
	       atoi(most) >= 2;
}

bool supervisor_serve(void)
{
	tally_msec crashes[SUPERVISOR_CRASHES_MAX] = {0};
	const pid_t holder = getpid();
	sigset_t signals, old;
	pid_t child;
	int status;

	if (!hold.shared)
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
			hold_be_child(holder);
			return true;
		}
		status = hold_wait(child, &signals);
	} while (WIFSIGNALED(status) && hold_may_go_on(status, crashes));
	if (WIFEXITED(status)) { /* it has unmounted, and all else */
		supervisor_forget();
		_exit(WEXITSTATUS(status));
	}
	(void)sigprocmask(SIG_SETMASK, &old, NULL);
	return false;
}

uint64_t supervisor_generation(void)
{
	return hold.shared ? hold.shared->generation : 0;
}

void supervisor_go_on(struct fuse_session *se)
{
	struct fuse_out_header resend = {
	    .len = sizeof(resend), .error = HOLD_NOTIFY_RESEND};
	struct supervisor_init init = hold.shared->init;
	struct fuse_buf buf = {.mem = &init, .size = sizeof(init)};

	/* libfuse learns what was agreed; the kernel does not know this
	 * request any more, and ignores the answer */
	fuse_session_process_buf(se, &buf);
	if (hold.is_wary || !hold_can_resend())
		hold_clone(fuse_session_fd(se));
	if (hold_can_resend() &&
	    write(fuse_session_fd(se), &resend, sizeof(resend)) < 0)
		tally_log(TALLY_LOG_ERROR,
		    "what was asked for when tallyfs died is not answered",
		    F_STR("error", strerror(errno)), F_END);
}

/* --- notes */

struct supervisor_inode *supervisor_inode_new(void)
{
	struct hold_shared *s = hold.shared;
	struct supervisor_inode *n = NULL;

	if (!s)
		return NULL;
	(void)pthread_mutex_lock(&hold.lock);
	if (hold.free_inode) {
		n = &s->inodes[hold.free_inode - 1];
		hold.free_inode = n->parent;
	} else if (s->ninodes < SUPERVISOR_INODES_MAX) {
		n = &s->inodes[s->ninodes++];
	}
	(void)pthread_mutex_unlock(&hold.lock);
	return n;
}

void supervisor_inode_free(struct supervisor_inode *n)
{
	if (!n)
		return;
	n->id = 0;
	(void)pthread_mutex_lock(&hold.lock);
	n->parent = hold.free_inode;
	hold.free_inode = (uint64_t)(n - hold.shared->inodes) + 1;
	(void)pthread_mutex_unlock(&hold.lock);
}

struct supervisor_handle *supervisor_handle_new(void)
{
	struct hold_shared *s = hold.shared;
	struct supervisor_handle *h = NULL;

	if (!s)
		return NULL;
	(void)pthread_mutex_lock(&hold.lock);
	if (hold.free_handle) {
		h = &s->handles[hold.free_handle - 1];
		hold.free_handle = h->inode;
	} else if (s->nhandles < SUPERVISOR_HANDLES_MAX) {
		h = &s->handles[s->nhandles++];
	}
	(void)pthread_mutex_unlock(&hold.lock);
	return h;
}

void supervisor_handle_free(struct supervisor_handle *h)
{
	if (!h)
		return;
	h->fh = 0;
	(void)pthread_mutex_lock(&hold.lock);
	h->inode = hold.free_handle;
	hold.free_handle = (uint64_t)(h - hold.shared->handles) + 1;
	(void)pthread_mutex_unlock(&hold.lock);
}

struct supervisor_inode *supervisor_inode_next(uint32_t *at)
{
	while (*at < hold.shared->ninodes) {
		struct supervisor_inode *n = &hold.shared->inodes[(*at)++];

		if (n->id)
			return n;
	}
	return NULL;
}

struct supervisor_handle *supervisor_handle_next(uint32_t *at)
{
	while (*at < hold.shared->nhandles) {
		struct supervisor_handle *h = &hold.shared->handles[(*at)++];

		if (h->fh)
			return h;
	}
	return NULL;
}

uint64_t *supervisor_session(void)
{
	static uint64_t nobody;

	return hold.shared ? &hold.shared->session : &nobody;
}

/* --- numbers of objects */

uint64_t supervisor_number(const void *p)
{
	uint64_t tag = supervisor_generation() % HOLD_TAG_MAX;

	return tag << HOLD_TAG_BIT | (uintptr_t)p;
}

void supervisor_adopt(uint64_t number, void *object)
{
	hold.pairs =
	    tally_realloc(hold.pairs, (hold.npairs + 1) * sizeof(*hold.pairs));
	hold.pairs[hold.npairs++] =
	    (struct hold_pair){.number = number, .object = object};
}

void *supervisor_object(uint64_t number)
{
	if (number >> HOLD_TAG_BIT == supervisor_generation() % HOLD_TAG_MAX)
		return (void *)(uintptr_t)(number ^
					   supervisor_number(NULL)); // NOLINT
	for (size_t i = 0; i < hold.npairs; i++)
		if (hold.pairs[i].number == number)
			return hold.pairs[i].object;
	return NULL;
}

void supervisor_fini(void)
{
	free(hold.pairs);
	hold.pairs = NULL;
	hold.npairs = 0;
	if (hold.shared) {
		(void)munmap(hold.shared, sizeof(*hold.shared));
		(void)close(hold.fd);
	}
	hold.shared = NULL;
}
