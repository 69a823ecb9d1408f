/* SPDX-License-Identifier: Apache-2.0
 *
 * The command line of tallyfs, and that of mount(8)'s helper mount.tallyfs.
 */
#ifndef TALLY_FS_OPTIONS_H
#define TALLY_FS_OPTIONS_H

#include "fs/fuse/ops.h"

#include "base/err.h"
#include "fs/core/fs.h"

struct options {
	char *source;     /* absolute where it is a path */
	char *mountpoint; /* absolute */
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
	int foreground;
	int no_open; /* see ops_noopen.c */
	bool linearizable;
	bool coherent;    /* the kernel may keep things */
	unsigned lease_s; /* of locks */
	struct fs_show show;
	struct fuse_args fuse; /* what libfuse is to know */
	bool done; /* everything was said (--help, --version, a fake mount) */
	int usage_status;   /* exit status for a wrong command line */
	int failure_status; /* and for a mount that fails */
	unsigned words;     /* internal: SOURCE and MOUNTPOINT so far */
};

/* TALLY_EINVAL: said why on standard error. To be freed in any case. */
int options_parse(int argc, char **argv, struct options *out) TALLY_MUST_CHECK;
void options_fini(struct options *o);

#endif
