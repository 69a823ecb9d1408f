// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"
#include "base/notify.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

/* Bind a datagram socket and point $NOTIFY_SOCKET at it. */
static int listen_at(const char *name)
{
	struct sockaddr_un a = {.sun_family = AF_UNIX};
	socklen_t len =
	    (socklen_t)(offsetof(struct sockaddr_un, sun_path) + strlen(name));
	int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK, 0);

	ck_assert_int_ge(fd, 0);
	ck_assert_uint_lt(strlen(name), sizeof(a.sun_path));
	memcpy(a.sun_path, name, strlen(name));
	if (*name == '@')
		a.sun_path[0] = 0;
	ck_assert_int_eq(bind(fd, (struct sockaddr *)&a, len), 0);
	ck_assert_int_eq(setenv("NOTIFY_SOCKET", name, 1), 0);
	return fd;
}

static void check_sends(const char *name)
{
	int fd = listen_at(name);
	char got[64] = "";

	ck_assert_int_eq(notify_send("READY=1\nSTATUS=x"), 0);
	ck_assert_int_eq(recv(fd, got, sizeof(got), 0), 16);
	ck_assert_str_eq(got, "READY=1\nSTATUS=x");
	(void)close(fd);
	ck_assert_int_ne(notify_send("READY=1"), 0);
	(void)unsetenv("NOTIFY_SOCKET");
}

START_TEST(sends_to_a_path)
{
	char *dir = run_tmpdir();
	char path[256];

	(void)snprintf(path, sizeof(path), "%s/n", dir);
	check_sends(path);
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(sends_to_an_abstract_name)
{
	char name[64];

	(void)snprintf(name, sizeof(name), "@tally-test-%d", (int)getpid());
	check_sends(name);
}
END_TEST

/* Receive a descriptor and check that it refers to the same file as want. */
static void check_passed(int from, int want)
{
	union {
		struct cmsghdr head;
		char space[CMSG_SPACE(sizeof(int))];
	} control;
	char text[64] = "";
	struct iovec v = {text, sizeof(text) - 1};
	struct msghdr msg = {.msg_iov = &v,
	    .msg_iovlen = 1,
	    .msg_control = &control,
	    .msg_controllen = sizeof(control)};
	struct stat a, b;
	int fd;

	ck_assert_int_gt(recvmsg(from, &msg, 0), 0);
	ck_assert_str_eq(text, "FDSTORE=1\nFDNAME=x");
	ck_assert_uint_eq(msg.msg_controllen, sizeof(control));
	memcpy(&fd, CMSG_DATA(&control.head), sizeof(fd));
	ck_assert_int_eq(fstat(fd, &a), 0);
	ck_assert_int_eq(fstat(want, &b), 0);
	ck_assert_uint_eq(a.st_ino, b.st_ino);
	(void)close(fd);
}

START_TEST(stores_and_retrieves_descriptors)
{
	/* Descriptors start at 3. Skip 100, which Check itself may use. */
	enum { SKIPPED = 100, STORED = 3 + SKIPPED + 1 };
	char name[64], pid[16], names[SKIPPED + sizeof("xy:x:")];
	int fd;

	(void)snprintf(name, sizeof(name), "@tally-fds-%d", (int)getpid());
	fd = listen_at(name);
	ck_assert_int_eq(notify_keep_fd("x", fd), 0);
	check_passed(fd, fd);
	(void)close(fd);
	ck_assert_int_eq(notify_take_fd("x"), -1);
	(void)snprintf(pid, sizeof(pid), "%d", (int)getpid());
	(void)setenv("LISTEN_PID", pid, 1);
	memset(names, ':', SKIPPED);
	memcpy(names + SKIPPED, "xy:x:", sizeof("xy:x:"));
	(void)setenv("LISTEN_FDNAMES", names, 1);
	fd = dup(0);
	ck_assert_int_ge(dup2(fd, STORED), 0);
	ck_assert_int_eq(notify_take_fd("x"), STORED);
	ck_assert_int_eq(fcntl(STORED, F_GETFD), FD_CLOEXEC);
	ck_assert_int_eq(notify_take_fd("y"), -1);
	(void)setenv("LISTEN_PID", "1", 1); /* another process */
	ck_assert_int_eq(notify_take_fd("x"), -1);
	(void)unsetenv("LISTEN_PID");
	(void)unsetenv("LISTEN_FDNAMES");
	(void)unsetenv("NOTIFY_SOCKET");
}
END_TEST

START_TEST(succeeds_without_service_manager)
{
	(void)unsetenv("NOTIFY_SOCKET");
	ck_assert_int_eq(notify_send("READY=1"), 0);
}
END_TEST

START_TEST(rejects_invalid_socket_names)
{
	char longer[200];

	memset(longer, 'a', sizeof(longer));
	longer[0] = '/';
	longer[sizeof(longer) - 1] = 0;
	(void)setenv("NOTIFY_SOCKET", longer, 1);
	ck_assert_int_eq(notify_send("READY=1"), TALLY_EINVAL);
	(void)setenv("NOTIFY_SOCKET", "relative", 1);
	ck_assert_int_eq(notify_send("READY=1"), TALLY_EINVAL);
	(void)unsetenv("NOTIFY_SOCKET");
}
END_TEST

START_TEST(watchdog_interval_is_half_the_timeout)
{
	char pid[16];

	(void)unsetenv("WATCHDOG_PID");
	(void)setenv("WATCHDOG_USEC", "30000000", 1);
	ck_assert_int_eq(notify_watchdog_ms(), 15000);
	(void)setenv("WATCHDOG_PID", "1", 1);
	ck_assert_int_eq(notify_watchdog_ms(), 0);
	(void)snprintf(pid, sizeof(pid), "%d", (int)getpid());
	(void)setenv("WATCHDOG_PID", pid, 1);
	ck_assert_int_eq(notify_watchdog_ms(), 15000);
	(void)setenv("WATCHDOG_USEC", "30x", 1);
	ck_assert_int_eq(notify_watchdog_ms(), 0);
	(void)unsetenv("WATCHDOG_USEC");
	ck_assert_int_eq(notify_watchdog_ms(), 0);
	(void)unsetenv("WATCHDOG_PID");
}
END_TEST

int main(void)
{
	const TTest *tests[] = {sends_to_a_path, sends_to_an_abstract_name,
	    stores_and_retrieves_descriptors, succeeds_without_service_manager,
	    rejects_invalid_socket_names,
	    watchdog_interval_is_half_the_timeout};

	return RUN_TESTS("notify", tests);
}
