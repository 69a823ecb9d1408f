/* SPDX-License-Identifier: Apache-2.0
 *
 * The command line of tallyfs, and of mount(8)'s helper mount.tallyfs.
 */
#ifndef TALLY_FS_OPTIONS_H
#define TALLY_FS_OPTIONS_H

#include "fs/fuse/ops.h"

struct options {
	char *source;     /* with absolute socket paths */
	char *mountpoint; /* absolute */
	/* The -o options as given or from client.conf, or NULL. */
	char *tenant;
	char *keyfile;
	char *ca;
	char *consistency;
	char *cache;
	char *log;
	char *uid;
	char *gid;
	char *umask;
	char *lease;
	char *timeout;
	char *subdir;
	int foreground;
	int no_symfollow;
	int shared_mmap;
	int nocto;
	int read_only;
	int sync;
	int names_user; /* user=NAME is given */

	bool coherent; /* caching is enabled */
	unsigned lease_s;
	unsigned timeout_ms;
	const struct tree_row *subdir_space; /* NULL without -o subdir */
	const char *subdir_path; /* within that namespace; may be empty */
	struct fs_show show;
	struct fuse_args fuse; /* the remaining options, for libfuse */
	bool done;             /* --help, --version or a fake mount */
	int usage_status;      /* exit status for a bad command line */
	int failure_status;    /* exit status for a failed mount */
	unsigned words;        /* operands seen */
};

/* Returns TALLY_EINVAL after printing a message. The caller must call
 * options_fini() in either case. */
int options_parse(int argc, char **argv, struct options *out) TALLY_MUST_CHECK;
void options_fini(struct options *o);

#endif
