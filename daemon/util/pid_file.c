// SPDX-License-Identifier: Apache-2.0
/* Writes and removes the pid file. */
#include <config.h>

#include "daemon/util/pid_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/file.h"

int pid_file_write(const char *path, struct tally_errmsg *msg)
{
	struct tally_errmsg why;
	int fd, err = 0;

	if (!*path)
		return 0;
	if (tally_file_open_path(path,
		O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_NONBLOCK, 0644,
		&fd, &why))
		return tally_fail(
		    msg, TALLY_EIO, "cannot write pid_file: %s", why.text);
	if (dprintf(fd, "%d\n", (int)getpid()) < 0)
		err = tally_fail(msg, TALLY_EIO, "cannot write pid_file %s: %s",
		    path, strerror(errno));
	(void)close(fd);
	return err;
}

void pid_file_remove(const char *path)
{
	if (*path)
		(void)tally_file_unlink(NULL, path, NULL);
}
