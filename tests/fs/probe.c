// SPDX-License-Identifier: Apache-2.0
/* Find out whether the caller may mount a FUSE file system, by mounting an
 * empty one. Containers often have /dev/fuse but forbid mount(2). This program
 * shares no code with tallyfs, whose defects must not make its tests skip.
 *
 * Exits with status 0, or with 77 after printing why mounting is impossible. */
#include <config.h>

#define FUSE_USE_VERSION 312
#include <fuse_lowlevel.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int main(int argc, char **argv)
{
	static const struct fuse_lowlevel_ops ops;
	struct fuse_args args = FUSE_ARGS_INIT(argc, argv);
	const char *base = getenv("TMPDIR");
	struct fuse_session *session;
	int status = EXIT_FAILURE;
	char dir[512];

	(void)snprintf(
	    dir, sizeof(dir), "%s/tally-probe-XXXXXX", base ? base : "/tmp");
	if (!mkdtemp(dir)) {
		perror(dir);
		return EXIT_FAILURE;
	}
	session = fuse_session_new(&args, &ops, sizeof(ops), NULL);
	if (session) {
		status = fuse_session_mount(session, dir) ? 77 : EXIT_SUCCESS;
		if (status == EXIT_SUCCESS)
			fuse_session_unmount(session);
		fuse_session_destroy(session);
	}
	fuse_opt_free_args(&args);
	(void)rmdir(dir);
	return status;
}
