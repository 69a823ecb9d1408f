// SPDX-License-Identifier: Apache-2.0
/* The client side of the sd_notify(3) protocol. */
#include <config.h>

#include "base/notify.h"

#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

enum {
	NOTIFY_US_MAX = 2000000000,
	NOTIFY_FIRST_FD = 3, /* SD_LISTEN_FDS_START */
	NOTIFY_NAME_MAX = 64,
};

/* Parse a socket path, or an abstract socket name with a leading '@'. */
static int notify_address(
    const char *name, struct sockaddr_un *out_addr, socklen_t *out_len)
{
	size_t len = strlen(name);

	if ((*name != '/' && *name != '@') || len < 2 ||
	    len >= sizeof(out_addr->sun_path))
		return TALLY_EINVAL;
	*out_addr = (struct sockaddr_un){.sun_family = AF_UNIX};
	memcpy(out_addr->sun_path, name, len);
	if (*name == '@')
		out_addr->sun_path[0] = 0;
	*out_len = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + len);
	return 0;
}

/* Send state, attaching the descriptor `pass` unless it is -1. */
static int notify_sendmsg(const char *state, int pass)
{
	const char *name = getenv("NOTIFY_SOCKET");
	union {
		struct cmsghdr head;
		char space[CMSG_SPACE(sizeof(int))];
	} control = {.head = {.cmsg_len = CMSG_LEN(sizeof(int)),
			 .cmsg_level = SOL_SOCKET,
			 .cmsg_type = SCM_RIGHTS}};
	struct iovec text = {(void *)(uintptr_t)state, strlen(state)};
	struct sockaddr_un addr;
	struct msghdr msg = {
	    .msg_name = &addr, .msg_iov = &text, .msg_iovlen = 1};
	int err, fd;

	if (!name || !*name)
		return 0;
	err = notify_address(name, &addr, &msg.msg_namelen);
	if (err)
		return err;
	if (pass >= 0) {
		msg.msg_control = &control;
		msg.msg_controllen = sizeof(control);
		memcpy(CMSG_DATA(&control.head), &pass, sizeof(pass));
	}
	fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	if (fd < 0)
		return tally_err_from_errno(errno);
	if (sendmsg(fd, &msg, MSG_NOSIGNAL) < 0)
		err = tally_err_from_errno(errno);
	(void)close(fd);
	return err;
}

int notify_send(const char *state)
{
	return notify_sendmsg(state, -1);
}

int notify_keep_fd(const char *name, int fd)
{
	char text[NOTIFY_NAME_MAX + 32];

	(void)snprintf(text, sizeof(text), "FDSTORE=1\nFDNAME=%s", name);
	return notify_sendmsg(text, fd);
}

int notify_drop_fd(const char *name)
{
	char text[NOTIFY_NAME_MAX + 32];

	(void)snprintf(text, sizeof(text), "FDSTOREREMOVE=1\nFDNAME=%s", name);
	return notify_sendmsg(text, -1);
}

int notify_take_fd(const char *name)
{
	const char *pid = getenv("LISTEN_PID");
	const char *names = getenv("LISTEN_FDNAMES");
	size_t len = strlen(name);

	if (!pid || !names || strtol(pid, NULL, 10) != getpid())
		return -1;
	for (int fd = NOTIFY_FIRST_FD; *names; fd++) {
		size_t n = strcspn(names, ":");

		if (n == len && memcmp(names, name, n) == 0)
			return fcntl(fd, F_SETFD, FD_CLOEXEC) == 0 ? fd : -1;
		names += n + (names[n] == ':');
	}
	return -1;
}

tally_msec notify_watchdog_ms(void)
{
	const char *text = getenv("WATCHDOG_USEC");
	const char *pid = getenv("WATCHDOG_PID");
	char *end;
	long us;

	if (!text || (pid && *pid && strtol(pid, NULL, 10) != getpid()))
		return 0;
	us = strtol(text, &end, 10);
	if (*end || us < 2 * US_PER_MS || us > NOTIFY_US_MAX)
		return 0;
	return us / 2 / US_PER_MS;
}
