// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/process.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Fields of /proc/PID/stat, as proc(5) numbers them. */
enum { STAT_NAME = 2, STAT_STATE = 3, STAT_PARENT = 4, STAT_STARTED = 22 };

bool process_proc_is_ours()
{
	char self[16] = "";

	return readlink("/proc/self", self, sizeof(self) - 1) > 0 &&
	       strtol(self, nullptr, 10) == getpid();
}

bool process_can_inspect_all()
{
	return process_run_ns(1) != 0;
}

bool process_exists(pid_t thread)
{
	return getsid(thread) >= 0 || errno != ESRCH;
}

pid_t process_session(pid_t thread)
{
	const pid_t session = thread ? getsid(thread) : 0;

	return session < 0 ? 0 : session;
}

/* Read the start of a file in /proc/ID as a string, which may be empty. */
static void read_text(pid_t id, const char *name, char *out, size_t size)
{
	char path[48];
	ssize_t len;
	int fd;

	(void)snprintf(path, sizeof(path), "/proc/%d/%s", (int)id, name);
	fd = id && process_proc_is_ours() ? open(path, O_RDONLY | O_CLOEXEC)
					  : -1;
	len = fd < 0 ? 0 : read(fd, out, size - 1);
	out[len < 0 ? 0 : len] = '\0';
	if (fd >= 0)
		(void)close(fd);
}

struct process process_get(pid_t thread)
{
	struct process p = {.id = thread};
	char text[1024];
	const char *at;

	read_text(thread, "stat", text, sizeof(text));
	at = strrchr(text, ')'); /* the name may contain anything */
	for (int field = STAT_NAME + 1; at && (at = strchr(at, ' ')); field++) {
		at++;
		if (field == STAT_STATE)
			p.is_runnable = *at == 'R';
		if (field == STAT_PARENT)
			p.parent = (pid_t)strtol(at, nullptr, 10);
		if (field == STAT_STARTED) {
			p.started = strtoull(at, nullptr, 10);
			return p;
		}
	}
	return (struct process){};
}

uint64_t process_run_ns(pid_t thread)
{
	char text[32];

	read_text(thread, "schedstat", text, sizeof(text));
	return strtoull(text, nullptr, 10);
}

bool process_is_of_user(pid_t id, uid_t uid)
{
	char path[32];
	struct stat st;

	(void)snprintf(path, sizeof(path), "/proc/%d", (int)id);
	return stat(path, &st) == 0 && st.st_uid == uid;
}

void process_name(pid_t id, char *out, size_t size)
{
	read_text(id, "comm", out, size);
	out[strcspn(out, "\n")] = '\0';
}

static bool is_shell_or_flock(const char *name)
{
	static const char *const names[] = {"flock", "sh", "ash", "bash",
	    "dash", "ksh", "ksh93", "mksh", "zsh", "fish"};

	for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++) {
		if (strcmp(name, names[i]) == 0)
			return true;
	}
	return false;
}

/* The process of a script is named after the script, and all programs of
 * BusyBox are one file, so either name counts. */
bool process_is_shell_or_flock(pid_t thread)
{
	char link[32], name[PATH_MAX];
	const char *slash;
	ssize_t len;

	process_name(thread, name, sizeof(name));
	if (!*name || is_shell_or_flock(name))
		return *name != '\0';
	(void)snprintf(link, sizeof(link), "/proc/%d/exe", (int)thread);
	len = readlink(link, name, sizeof(name) - 1);
	name[len < 0 ? 0 : len] = '\0';
	slash = strrchr(name, '/');
	return slash && is_shell_or_flock(slash + 1);
}
