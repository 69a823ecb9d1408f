// SPDX-License-Identifier: Apache-2.0
/* The descriptors and the log of a mount in the background. */
#include <config.h>

#include "fs/background.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fuse_log.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/log_output.h"

enum { LIBFUSE_MESSAGE_MAX = 512 };

/* The numbers remain in use, because the client reads its key and certificate
 * again later, and /dev/fd/N must not name an unrelated file by then. */
static void replace_inherited(DIR *descriptors, int null_fd)
{
	const struct dirent *e;

	while ((e = readdir(descriptors))) {
		const int fd = atoi(e->d_name);

		if (fd > STDERR_FILENO && fcntl(fd, F_GETFD) == 0)
			(void)dup3(null_fd, fd, O_CLOEXEC);
	}
}

void background_release_descriptors(void)
{
	const int null_fd = open("/dev/null", O_RDONLY | O_CLOEXEC);
	DIR *descriptors = null_fd < 0 ? NULL : opendir("/proc/self/fd");

	if (descriptors) {
		replace_inherited(descriptors, null_fd);
		(void)closedir(descriptors);
	} else {
		tally_log(TALLY_LOG_WARN, "cannot close inherited descriptors",
		    F_STR("error", strerror(errno)), F_END);
	}
	if (null_fd >= 0)
		(void)close(null_fd);
}

static enum tally_log_level level_of(enum fuse_log_level level)
{
	if (level <= FUSE_LOG_ERR)
		return TALLY_LOG_ERROR;
	if (level == FUSE_LOG_WARNING)
		return TALLY_LOG_WARN;
	return level == FUSE_LOG_DEBUG ? TALLY_LOG_DEBUG : TALLY_LOG_INFO;
}

__attribute__((format(printf, 2, 0))) static void log_libfuse(
    enum fuse_log_level level, const char *format, va_list ap)
{
	char text[LIBFUSE_MESSAGE_MAX];

	(void)vsnprintf(text, sizeof(text), format, ap);
	text[strcspn(text, "\n")] = '\0';
	tally_log(level_of(level), "message from libfuse", F_STR("text", text),
	    F_END);
}

void background_use_syslog(void)
{
	log_output_use_syslog("tallyfs");
	fuse_set_log_func(log_libfuse);
}
