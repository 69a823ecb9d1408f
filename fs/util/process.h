/* SPDX-License-Identifier: Apache-2.0
 *
 * Facts about a calling process, which FUSE does not report. The mount uses
 * them only to be stricter. A number is 0 if the process is outside the mount's
 * PID namespace, or has ended. Any thread.
 */
#ifndef TALLY_FS_UTIL_PROCESS_H
#define TALLY_FS_UTIL_PROCESS_H

#include <stdint.h>
#include <sys/types.h>

struct process {
	pid_t id;
	pid_t parent;
	uint64_t started; /* in clock ticks since the boot */
	bool is_runnable; /* it is running, or waits only for a processor */
};

/* Return false if /proc belongs to another PID namespace, and would describe
 * unrelated processes. */
bool process_proc_is_ours();

/* Return true if it also shows the state and time of other users' threads. */
bool process_can_inspect_all();

/* Return false if a thread has ended. This does not need /proc. */
bool process_exists(pid_t thread);
/* Return the session (setsid(2)) of a thread. */
pid_t process_session(pid_t thread);
/* Describe a process or thread; all members are 0 if
 * that is impossible. */
struct process process_get(pid_t thread);
/* Return the processor time that a thread has used, or 0. */
uint64_t process_run_ns(pid_t thread);
/* Return true if a process belongs to this user. */
bool process_is_of_user(pid_t id, uid_t uid);
/* Return true if a thread runs flock(1) or a shell. */
bool process_is_shell_or_flock(pid_t thread);
/* Copy the name of a process, without its arguments, to the size bytes at out.
 * The result is "" if /proc does not show it. */
void process_name(pid_t id, char *out, size_t size);

#endif
