// SPDX-License-Identifier: Apache-2.0
/* Measure the rate of a file operation in a directory.
 *
 * usage: fsops DIR OPERATION SECONDS [THREADS]
 * output: operations per second
 *
 * OPERATION is stat, read, readdir (10,000 entries), create, create_excl,
 * create_fsync or create_calls. first_stat, first_read and first_readdir access
 * each file of an earlier run exactly once. */
#include <config.h>

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"

enum {
	FSOPS_FILES = 1000,
	FSOPS_LIST = 10000,
	FSOPS_LEN = 128,
	FSOPS_PATH = 4096,
	FSOPS_THREADS_MAX = 64,
};

struct fsops {
	const char *dir, *op;
	void (*run)(const char *dir, unsigned i);
	unsigned limit; /* total operations, or 0 for a timed run */
	unsigned threads;
	double seconds;
};

struct fsops_thread {
	const struct fsops *f;
	pthread_t id;
	unsigned first, done; /* first file index; operations completed */
};

[[noreturn]] static void fsops_die(const char *what)
{
	(void)fprintf(stderr, "fsops: %s: %s\n", what, strerror(errno));
	exit(1);
}

static const char *fsops_path(
    char out[FSOPS_PATH], const char *dir, const char *name, unsigned i)
{
	if (snprintf(out, FSOPS_PATH, "%s/%s%u", dir, name, i) >= FSOPS_PATH) {
		errno = ENAMETOOLONG;
		fsops_die(dir);
	}
	return out;
}

static void fsops_write(const char *path, int flags, bool sync)
{
	char data[FSOPS_LEN];
	int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC | flags, 0644);

	memset(data, 'x', sizeof(data));
	if (fd < 0 || write(fd, data, sizeof(data)) != sizeof(data))
		fsops_die(path);
	if (sync && fsync(fd) < 0)
		fsops_die(path);
	if (close(fd) < 0)
		fsops_die(path);
}

static void fsops_create(const char *dir, unsigned i)
{
	char path[FSOPS_PATH];

	fsops_write(fsops_path(path, dir, "new", i), O_TRUNC, false);
}

static void fsops_create_excl(const char *dir, unsigned i)
{
	char path[FSOPS_PATH];

	fsops_write(fsops_path(path, dir, "new", i), O_EXCL, false);
}

static void fsops_create_fsync(const char *dir, unsigned i)
{
	char path[FSOPS_PATH];

	fsops_write(fsops_path(path, dir, "new", i), O_TRUNC, true);
}

/* Make the system calls that tar uses to extract a file, syncing after each. */
static void fsops_create_calls(const char *dir, unsigned i)
{
	char path[FSOPS_PATH], data[FSOPS_LEN] = "x";
	int fd = open(fsops_path(path, dir, "new", i),
	    O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);

	if (fd < 0 || fsync(fd) < 0 ||
	    write(fd, data, sizeof(data)) != sizeof(data) || fsync(fd) < 0 ||
	    futimens(fd, NULL) < 0 || fsync(fd) < 0 || fchown(fd, 0, 0) < 0 ||
	    fsync(fd) < 0 || fchmod(fd, 0644) < 0 || fsync(fd) < 0 ||
	    close(fd) < 0)
		fsops_die(path);
}

static void fsops_stat(const char *dir, unsigned i)
{
	char path[FSOPS_PATH];
	struct stat st;

	if (stat(fsops_path(path, dir, "file", i % FSOPS_FILES), &st) < 0)
		fsops_die(path);
}

static void fsops_read(const char *dir, unsigned i)
{
	char path[FSOPS_PATH], data[FSOPS_LEN];
	int fd = open(fsops_path(path, dir, "file", i % FSOPS_FILES),
	    O_RDONLY | O_CLOEXEC);

	if (fd < 0 || read(fd, data, sizeof(data)) != sizeof(data))
		fsops_die(path);
	(void)close(fd);
}

static void fsops_readdir(const char *dir, unsigned i)
{
	char path[FSOPS_PATH];
	DIR *d = opendir(fsops_path(path, dir, "list", 0));
	unsigned n = 0;

	(void)i;
	while (d && readdir(d))
		n++;
	if (n != FSOPS_LIST + 2)
		fsops_die(path);
	(void)closedir(d);
}

static void fsops_prepare(const struct fsops *f)
{
	char path[FSOPS_PATH], list[FSOPS_PATH];

	for (unsigned i = 0; i < FSOPS_FILES; i++)
		if (access(fsops_path(path, f->dir, "file", i), F_OK) < 0)
			fsops_write(path, 0, false);
	(void)fsops_path(list, f->dir, "list", 0);
	if (f->run != fsops_readdir || mkdir(list, 0755) < 0)
		return;
	for (unsigned i = 0; i < FSOPS_LIST; i++)
		fsops_write(fsops_path(path, list, "entry", i), 0, false);
}

static void *fsops_run(void *arg)
{
	struct fsops_thread *t = arg;
	const struct fsops *f = t->f;
	int64_t until = tally_clock_mono_ns() + (int64_t)(f->seconds * 1e9);

	for (unsigned i = t->first;
	     f->limit ? i < f->limit : tally_clock_mono_ns() < until;
	     i += f->threads, t->done++)
		f->run(f->dir, i);
	return NULL;
}

static bool fsops_find(struct fsops *f)
{
	static const struct {
		const char *name;
		void (*run)(const char *dir, unsigned i);
		unsigned count;
	} ops[] = {{"stat", fsops_stat, FSOPS_FILES},
	    {"read", fsops_read, FSOPS_FILES}, {"readdir", fsops_readdir, 1},
	    {"create", fsops_create, 0}, {"create_excl", fsops_create_excl, 0},
	    {"create_fsync", fsops_create_fsync, 0},
	    {"create_calls", fsops_create_calls, 0}};
	bool first = strncmp(f->op, "first_", 6) == 0;
	const char *name = f->op + (first ? 6 : 0);

	for (size_t i = 0; i < sizeof(ops) / sizeof(ops[0]); i++) {
		if (strcmp(name, ops[i].name) == 0) {
			f->run = ops[i].run;
			f->limit = first ? ops[i].count : 0;
			return !first || ops[i].count;
		}
	}
	return false;
}

static void fsops_clean(const struct fsops_thread *t)
{
	char path[FSOPS_PATH];

	if (strncmp(t->f->op, "create", 6) != 0)
		return;
	for (unsigned i = 0; i < t->done; i++)
		(void)unlink(fsops_path(
		    path, t->f->dir, "new", t->first + i * t->f->threads));
}

int main(int argc, char **argv)
{
	struct fsops_thread threads[FSOPS_THREADS_MAX] = {0};
	struct fsops f = {.threads = 1};
	unsigned done = 0;
	int64_t start;

	if (argc == 5)
		f.threads = (unsigned)strtoul(argv[4], NULL, 10);
	if (argc >= 4) {
		f.dir = argv[1];
		f.op = argv[2];
		f.seconds = strtod(argv[3], NULL);
	}
	if (argc < 4 || argc > 5 || !f.threads ||
	    f.threads > FSOPS_THREADS_MAX || !fsops_find(&f)) {
		(void)fprintf(
		    stderr, "usage: fsops DIR OPERATION SECONDS [THREADS]\n");
		return 2;
	}
	if (!f.limit && strncmp(f.op, "create", 6) != 0)
		fsops_prepare(&f);
	start = tally_clock_mono_ns();
	for (unsigned i = 0; i < f.threads; i++) {
		threads[i] = (struct fsops_thread){.f = &f, .first = i};
		if (pthread_create(
			&threads[i].id, NULL, fsops_run, &threads[i]) != 0)
			fsops_die("pthread_create");
	}
	for (unsigned i = 0; i < f.threads; i++) {
		(void)pthread_join(threads[i].id, NULL);
		done += threads[i].done;
	}
	(void)printf(
	    "%.1f\n", done / ((double)(tally_clock_mono_ns() - start) / 1e9));
	for (unsigned i = 0; i < f.threads; i++)
		fsops_clean(&threads[i]);
	return 0;
}
