/* SPDX-License-Identifier: Apache-2.0
 *
 * The TallyFS mounts in the kernel's table; see proc_pid_mountinfo(5).
 */
#ifndef TALLY_CLIENT_MOUNT_TABLE_H
#define TALLY_CLIENT_MOUNT_TABLE_H

#define MOUNT_TABLE_PATH "/proc/self/mountinfo"

struct mount_entry {
	/* MAJOR:MINOR; the same for all bind mounts of one tallyfs. */
	const char *device;
	const char *path;
	const char *source; /* with which it was first mounted */
	bool is_roots;      /* root has mounted it; no user can fake that */
};

/* Parse a line in place; the strings of out point into it. Returns false for
 * other file systems. */
bool mount_table_parse(char *line, struct mount_entry *out);

#endif
