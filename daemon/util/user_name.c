// SPDX-License-Identifier: Apache-2.0
/* The cache of user names. It is static, so that the process can exit while a
 * detached thread still waits for the name service. */
#include <config.h>

#include "daemon/util/user_name.h"

#include <errno.h>
#include <pwd.h>
#include <stdio.h>
#include <string.h>

#include "base/libc.h"
#include "base/thread.h"

enum {
	SETS = 251,
	WAYS = 4,
	REFRESH_MS = 60 * 1000,
	RECORD_MAX = 16384, /* bytes of one user's strings */
};

struct user {
	bool is_used;
	uint32_t uid;
	tally_msec refresh_ms; /* when to query the name service */
	char name[USER_NAME_MAX];
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct user users[SETS][WAYS];
static bool is_querying; /* a thread looks up queried_uid */
static uint32_t queried_uid;

/* Return the slot of a user, or else the one to replace. */
static struct user *find_slot(uint32_t uid)
{
	struct user *set = users[uid % SETS], *oldest = set;

	for (struct user *u = set; u < set + WAYS; u++) {
		if (!u->is_used || u->uid == uid)
			return u;
		if (u->refresh_ms < oldest->refresh_ms)
			oldest = u;
	}
	return oldest;
}

static void set_name(struct user *u, const struct passwd *pw)
{
	const size_t len = strlen(pw->pw_name);

	if (len < sizeof(u->name))
		memcpy(u->name, pw->pw_name, len + 1);
}

static void read_passwd(struct user *u)
{
	FILE *f = fopen("/etc/passwd", "re");
	char strings[RECORD_MAX];
	struct passwd record = {0}, *pw;

	if (!f)
		return;
	while (!*u->name &&
	       fgetpwent_r(f, &record, strings, sizeof(strings), &pw) == 0)
		if (pw->pw_uid == u->uid)
			set_name(u, pw);
	(void)fclose(f);
}

/* A failure leaves the previous name in place. */
static void *query(void *arg)
{
	char strings[RECORD_MAX];
	struct passwd record = {0}, *pw = NULL;
	const int failed =
	    getpwuid_r(queried_uid, &record, strings, sizeof(strings), &pw);
	struct user *u;

	(void)pthread_mutex_lock(&lock);
	u = find_slot(queried_uid);
	if (!failed && pw && u->uid == queried_uid)
		set_name(u, pw);
	is_querying = false;
	(void)pthread_mutex_unlock(&lock);
	return arg;
}

void user_name(uint32_t uid, char out[USER_NAME_MAX])
{
	const tally_msec now_ms = tally_clock_mono_ms();
	pthread_t thread;
	struct user *u;

	(void)pthread_mutex_lock(&lock);
	u = find_slot(uid);
	if (!u->is_used || u->uid != uid) {
		*u = (struct user){.is_used = true, .uid = uid};
		read_passwd(u);
		u->refresh_ms = *u->name ? now_ms + REFRESH_MS : now_ms;
	}
	if (u->refresh_ms <= now_ms && !is_querying) {
		u->refresh_ms = now_ms + REFRESH_MS;
		queried_uid = uid;
		is_querying =
		    !tally_thread_start(&thread, "user-name", query, NULL);
		if (is_querying)
			(void)pthread_detach(thread);
	}
	memcpy(out, u->name, USER_NAME_MAX);
	(void)pthread_mutex_unlock(&lock);
}

int user_name_widen(
    struct tally_bytes pattern, struct tally_buf *out, struct tally_errmsg *msg)
{
	const struct tally_bytes prefix = tally_bytes_str("user:");
	char name[USER_NAME_MAX], strings[RECORD_MAX];
	struct passwd record, *pw = NULL;
	const uint8_t *at;
	int failed = 0;

	tally_buf_put(out, pattern.p, pattern.len);
	if (!pattern.len ||
	    tally_bytes_starts(pattern, tally_bytes_str("key:")))
		return out->err;
	if (tally_bytes_starts(pattern, prefix))
		pattern = tally_bytes(
		    pattern.p + prefix.len, pattern.len - prefix.len);
	/* What follows the last "@" is a node, or else part of the name. */
	at = memrchr(pattern.p, '@', pattern.len);
	for (int i = 0; i < (at ? 2 : 1) && !pw && !failed; i++) {
		const size_t len = i ? (size_t)(at - pattern.p) : pattern.len;

		if (len >= sizeof(name))
			continue;
		memcpy(name, pattern.p, len);
		name[len] = '\0';
		if (strspn(name, "0123456789") == len)
			break;
		failed =
		    getpwnam_r(name, &record, strings, sizeof(strings), &pw);
		if (failed == ENOENT || failed == ESRCH)
			failed = 0; /* some services report "not found" so */
		if (!pw)
			continue;
		tally_buf_u8(out, 0);
		tally_buf_printf(out, "user:%u", (unsigned)pw->pw_uid);
		tally_buf_put(out, pattern.p + len, pattern.len - len);
	}
	if (failed)
		return tally_fail(msg, TALLY_EIO,
		    "the name service cannot look up the user \"%s\"; try again, or give the user's number",
		    name);
	return out->err;
}
