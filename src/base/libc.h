/* SPDX-License-Identifier: Apache-2.0
 *
 * Substitutes for the extensions of glibc that musl lacks. They cover only the
 * ways in which TallyFS calls them. Each has a name of its own, because later
 * versions of musl declare some of the originals.
 */
#ifndef TALLY_BASE_LIBC_H
#define TALLY_BASE_LIBC_H

#include <unistd.h>

#ifndef __GLIBC__
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <malloc.h>
#include <pwd.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#define statx libc_statx /* renames the kernel's struct too */
#include <linux/close_range.h>
#include <linux/stat.h>

#ifndef RENAME_NOREPLACE
enum { RENAME_NOREPLACE = 1, RENAME_EXCHANGE = 2 };
#endif
#ifndef AT_STATX_DONT_SYNC
enum { AT_STATX_DONT_SYNC = 0x4000 };
#endif

#define libc_statx(...) ((int)syscall(SYS_statx, __VA_ARGS__))
#define renameat2(...) ((int)syscall(SYS_renameat2, __VA_ARGS__))
#define close_range(...) ((int)syscall(SYS_close_range, __VA_ARGS__))
#define ioctl(fd, request, arg) ioctl(fd, (int)(request), arg)
#define closefrom libc_closefrom
#define group_member libc_group_member
#define posix_spawn_file_actions_addclosefrom_np libc_addclosefrom
#define sigabbrev_np strsignal
/* The caller must serialize the calls. */
#define fgetpwent_r(file, record, strings, size, out)                          \
	((void)(record), (void)(strings), (*(out) = fgetpwent(file)) == NULL)

/* musl returns free memory at once, and has no statistics. */
struct mallinfo2 {
	size_t uordblks, hblkhd, fordblks;
};
#define mallinfo2() ((struct mallinfo2){0})
#define malloc_trim(pad) 0

static inline void libc_closefrom(int first)
{
	if (close_range(first, ~0U, 0) != 0) /* before Linux 5.9 */
		for (int fd = getdtablesize() - 1; fd >= first; fd--)
			(void)close(fd);
}

static inline int libc_group_member(gid_t gid)
{
	const int max = getgroups(0, NULL);
	gid_t *groups = calloc((size_t)max + 1, sizeof(*groups));
	int n = groups ? getgroups(max, groups) : 0;

	while (n > 0 && groups[n - 1] != gid)
		n--;
	free(groups);
	return n > 0;
}

/* This misses descriptors that are opened between the call and the spawn. */
static inline int libc_addclosefrom(posix_spawn_file_actions_t *a, int first)
{
	DIR *dir = opendir("/proc/self/fd");
	const struct dirent *e;
	int sys = 0;

	if (!dir)
		return errno;
	while (!sys && (e = readdir(dir)))
		if (atoi(e->d_name) >= first)
			sys = posix_spawn_file_actions_addclose(
			    a, atoi(e->d_name));
	(void)closedir(dir);
	return sys;
}
#endif

#endif
