/* SPDX-License-Identifier: Apache-2.0
 *
 * Restarting tallyd in place with execve(2). This is how a running node reacts
 * to corruption: it stops serving and voting at once, and the new process
 * inspects the files before it uses them (daemon/repair).
 */
#ifndef TALLY_DAEMON_UTIL_RESTART_H
#define TALLY_DAEMON_UTIL_RESTART_H

enum restart_cause {
	RESTART_NONE,     /* an ordinary start */
	RESTART_SUSPECT,  /* verify all files, and resume if they are intact */
	RESTART_INVALID,  /* the files are unusable, even if they look intact */
	RESTART_OUTDATED, /* likewise, because they are an older copy */
	RESTART_CONFLICT, /* the cluster lacks entries that this node applied */
	RESTART_ADMITTED, /* a repair has obtained a new membership */
};

enum { RESTART_REASON_MAX = 400 };

struct restart {
	enum restart_cause cause;
	char reason[RESTART_REASON_MAX];
};

/* Enable restart_now, and report in *out why this process was started. Also
 * turns the signals that a corrupt store file causes into restarts. Call before
 * starting any thread; argv must remain valid. */
void restart_init(char **argv, struct restart *out);

/* Replace the process. Any thread; async-signal-safe. Aborts instead if
 * restart_init was not called, or if suspicions keep recurring within a minute
 * although the files are intact, which indicates a bug. */
[[noreturn]] void restart_now(enum restart_cause cause, const char *reason);
/* Like restart_now with RESTART_SUSPECT, but return if this process has
 * already verified the files for the same reason. */
void restart_verify(const char *reason);
/* If set, called in the signal handler when this thread crashes, unless an
 * unreadable page is the cause. It must act on store_is_in_lmdb. */
extern thread_local void (*volatile restart_on_crash)(int signum);
/* Never return if another thread is restarting the process. Call this before a
 * fatal exit, because no thread can be created during execve(2). */
void restart_wait(void);
/* Make restart_now exit instead, because a shutdown was requested. */
void restart_disable(void);

#endif
