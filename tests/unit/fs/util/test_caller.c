// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "fs/util/caller.h"

static int32_t thread_id(void)
{
	return (int32_t)syscall(SYS_gettid);
}

static void *on_thread(void *arg)
{
	int32_t *main_id = arg;

	ck_assert_int_ne(thread_id(), *main_id);
	ck_assert(caller_same(thread_id(), *main_id));
	ck_assert(caller_same(*main_id, thread_id()));
	return NULL;
}

START_TEST(threads_of_a_process_are_one_caller)
{
	int32_t id = thread_id();
	pthread_t t;

	ck_assert(caller_same(id, id));
	ck_assert_int_eq(pthread_create(&t, NULL, on_thread, &id), 0);
	ck_assert_int_eq(pthread_join(t, NULL), 0);
	ck_assert(!caller_same(id, 0));
	ck_assert(!caller_same(0, id));
}
END_TEST

START_TEST(processes_are_not)
{
	pid_t child = fork();

	ck_assert_int_ge(child, 0);
	if (child == 0) {
		(void)pause();
		_exit(0);
	}
	ck_assert(!caller_same(getpid(), child));
	(void)kill(child, SIGKILL);
	(void)waitpid(child, NULL, 0);
	/* but one that is gone may be any */
	ck_assert(caller_same(getpid(), child));
}
END_TEST

START_TEST(descriptors_are_seen)
{
	int fd = memfd_create("held", MFD_CLOEXEC), again;
	struct stat st;

	ck_assert_int_ge(fd, 0);
	ck_assert_int_eq(fstat(fd, &st), 0);
	ck_assert(caller_holds(getpid(), st.st_ino, 1));
	ck_assert(caller_holds(getpid(), 1, st.st_ino));
	again = dup(fd);
	ck_assert_int_eq(close(fd), 0);
	ck_assert(caller_holds(getpid(), st.st_ino, st.st_ino));
	ck_assert_int_eq(close(again), 0);
	ck_assert(!caller_holds(getpid(), st.st_ino, st.st_ino));
	ck_assert(caller_holds(INT32_MAX, st.st_ino, st.st_ino)); /* unknown */
}
END_TEST

int main(void)
{
	const TTest *tests[] = {threads_of_a_process_are_one_caller,
	    processes_are_not, descriptors_are_seen};

	return RUN_TESTS("fs_caller", tests);
}
