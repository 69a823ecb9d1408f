// SPDX-License-Identifier: Apache-2.0
/* Linked into coverage builds by contrib/check. gcov writes its counters when a
 * process calls exit(), but the tests end daemons with SIGKILL, and many
 * processes call _exit() or cannot write to the build directory.
 *
 * If COVERAGE_COUNTERS names a directory, all processes of a program therefore
 * count in one shared mapping of a file there, named after the build ID, and
 * libgcov is bypassed. With COVERAGE_DUMP set too, the program only adds those
 * counts to the .gcda files and exits. */
#include <fcntl.h>
#include <gcov.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#pragma GCC visibility push(hidden)

/* Defined by coverage.ld. */
extern char coverage_start[], coverage_end[];
extern const unsigned long long coverage_build_id;

void __real___gcov_init(struct gcov_info *info);

static void share_counters(const char *dir)
{
	const off_t size = coverage_end - coverage_start;
	const mode_t mask = umask(0); /* some tests switch to another user */
	char path[PATH_MAX];
	int fd;

	snprintf(path, sizeof(path), "%s/%016llx", dir, coverage_build_id);
	fd = open(path, O_RDWR | O_CREAT | O_NOFOLLOW, 0666);
	umask(mask);
	if (fd < 0) /* hidden by a mount; this process is not measured */
		return;
	if (lseek(fd, 0, SEEK_END) == size || !ftruncate(fd, size))
		mmap(coverage_start, size, PROT_READ | PROT_WRITE,
		    MAP_SHARED | MAP_FIXED, fd, 0);
	close(fd);
}

/* Called before main() for each instrumented source file. */
void __wrap___gcov_init(struct gcov_info *info)
{
	const char *dir = getenv("COVERAGE_COUNTERS");
	static bool shared;

	if (dir && !shared)
		share_counters(dir);
	shared = true;
	if (!dir || getenv("COVERAGE_DUMP"))
		__real___gcov_init(info);
}

/* Runs after gcov's constructors, which have a higher priority. */
__attribute__((constructor)) static void dump_on_request(void)
{
	if (getenv("COVERAGE_DUMP")) {
		__gcov_dump();
		_exit(0);
	}
}
