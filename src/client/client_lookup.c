// SPDX-License-Identifier: Apache-2.0
/*
 * Lookups of hosts and users that tolerate slow and dead name servers.
 *
 * getaddrinfo(3) cannot be cancelled, so it runs in a detached thread, and its
 * result is saved however late it arrives. A new connection starts a lookup,
 * but uses the previous addresses if that is slow or fails (as in RFC 8767).
 * The results belong to the process, because programs open several clients.
 */
#include <config.h>

#include "client/client_priv.h"

#include <netdb.h>
#include <pwd.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/mem.h"

enum {
	LOOKUP_SLOW_MS = 100,    /* after this, it waits for a name server */
	LOOKUP_FRESH_MS = 1000,  /* so recent a result is not looked up again */
	USER_FRESH_MS = 60000,   /* the same for a user */
	USER_WAIT_MS = 1000,     /* for the first lookup of a user */
	USER_RECORD_MAX = 16384, /* bytes of one user's strings */
};

/* These are never freed. tally_shared_lock() protects them. */
struct tally_lookup {
	struct tally_lookup *next;
	char *host, *port; /* constant; NULL in the lookup of a user */
	uint32_t uid;      /* constant */
	char user[TALLY_USER_NAME_MAX]; /* its last known name, or "" */
	bool is_numeric;
	bool is_pending;
	tally_msec began_ms;          /* of the pending lookup */
	tally_msec ended_ms;          /* of the last one; 0 = none */
	int rc;                       /* its result */
	struct tally_addresses found; /* by the last one that succeeded */
	struct tally_address avoided; /* the last that failed */
};

static struct tally_lookup *lookups;

static int lookup_resolve(
    const char *host, const char *port, int flags, struct tally_addresses *out)
{
	const struct addrinfo hints = {.ai_family = AF_UNSPEC,
	    .ai_socktype = SOCK_STREAM,
	    .ai_flags = flags | AI_NUMERICSERV};
	struct addrinfo *all;
	const int rc = getaddrinfo(host, port, &hints, &all);

	memset(out, 0, sizeof(*out));
	if (rc)
		return rc;
	for (const struct addrinfo *ai = all;
	     ai && out->count < CLIENT_ADDRESSES_MAX; ai = ai->ai_next) {
		struct tally_address *a = &out->all[out->count++];

		a->len = ai->ai_addrlen;
		memcpy(&a->storage, ai->ai_addr, a->len);
	}
	freeaddrinfo(all);
	return 0;
}

static void lookup_end(struct tally_lookup *l, int rc)
{
	l->rc = rc;
	l->is_pending = false;
	l->ended_ms = tally_clock_mono_ms();
	tally_shared_notify();
}

static void *lookup_main(void *arg)
{
	struct tally_lookup *l = arg;
	struct tally_addresses found;
	const int rc = lookup_resolve(l->host, l->port, AI_ADDRCONFIG, &found);

	tally_shared_lock();
	/* Even EAI_NONAME may be an outage, depending on nsswitch.conf(5). */
	if (rc == 0)
		l->found = found;
	lookup_end(l, rc);
	tally_shared_unlock();
	return NULL;
}

/* Report whether the header X-Tally-User can carry a name. */
static bool is_valid_user(const char *name)
{
	for (const char *p = name; *p; p++)
		if ((unsigned char)*p < ' ' || strchr(":/\x7f", *p))
			return false;
	return strlen(name) < TALLY_USER_NAME_MAX;
}

static void *lookup_user_main(void *arg)
{
	struct tally_lookup *l = arg;
	char strings[USER_RECORD_MAX];
	struct passwd record, *pw = NULL;

	(void)getpwuid_r(l->uid, &record, strings, sizeof(strings), &pw);
	tally_shared_lock();
	if (pw && is_valid_user(pw->pw_name))
		memcpy(l->user, pw->pw_name, strlen(pw->pw_name) + 1);
	lookup_end(l, 0);
	tally_shared_unlock();
	return NULL;
}

bool tally_lookup_start_thread(void *(*fn)(void *), void *arg)
{
	pthread_t thread;
	sigset_t all, old;
	bool is_started;

	(void)sigfillset(&all);
	(void)pthread_sigmask(SIG_SETMASK, &all, &old);
	is_started = pthread_create(&thread, NULL, fn, arg) == 0;
	if (is_started)
		(void)pthread_detach(thread);
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);
	return is_started;
}

/* Start a lookup if one is due. */
static void lookup_start(struct tally_lookup *l)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	const tally_msec fresh_ms = l->host ? LOOKUP_FRESH_MS : USER_FRESH_MS;

	if (l->is_numeric || l->is_pending)
		return;
	if (l->ended_ms && now_ms - l->ended_ms < fresh_ms)
		return;
	l->is_pending = true;
	l->began_ms = now_ms;
	if (!tally_lookup_start_thread(
		l->host ? lookup_main : lookup_user_main, l))
		lookup_end(l, EAI_MEMORY);
}

/* Return the record for a TCP source, and create it if necessary. */
static struct tally_lookup *lookup_of(const struct tally_source *s)
{
	struct tally_lookup *l;

	for (l = lookups; l; l = l->next)
		if (l->host && strcmp(l->host, s->host) == 0 &&
		    strcmp(l->port, s->port) == 0)
			return l;
	l = tally_new(struct tally_lookup);
	l->host = tally_strdup(s->host);
	l->port = tally_strdup(s->port);
	l->is_numeric =
	    lookup_resolve(l->host, l->port, AI_NUMERICHOST, &l->found) == 0;
	l->next = lookups;
	lookups = l;
	return l;
}

static struct tally_lookup *lookup_of_user(uint32_t uid)
{
	struct tally_lookup *l;

	for (l = lookups; l; l = l->next)
		if (!l->host && l->uid == uid)
			return l;
	l = tally_new(struct tally_lookup);
	l->uid = uid;
	l->next = lookups;
	lookups = l;
	return l;
}

void tally_lookup_user(uint32_t uid, char out[TALLY_USER_NAME_MAX])
{
	struct tally_lookup *l;

	tally_shared_lock();
	l = lookup_of_user(uid);
	lookup_start(l);
	while (
	    !l->ended_ms && tally_clock_mono_ms() - l->began_ms < USER_WAIT_MS)
		tally_shared_wait(CLIENT_POLL_MS);
	memcpy(out, l->user, TALLY_USER_NAME_MAX);
	tally_shared_unlock();
}

const char *tally_lookup_sudo_user(void)
{
	const char *name = secure_getenv("SUDO_USER");
	const char *uid = secure_getenv("SUDO_UID");

	if (!name || !*name || !is_valid_user(name))
		return NULL;
	/* Root is not a person, and uses sudo to run the jobs of others. */
	if (strcmp(name, "root") == 0)
		return NULL;
	return uid && strtoul(uid, NULL, 10) == geteuid() ? NULL : name;
}

int tally_lookup_wait(const struct tally_wait *w)
{
	const tally_nsec left_ns = w->deadline_ns - tally_clock_mono_ns();
	bool is_interrupted;

	if (left_ns <= 0)
		return TALLY_ETIMEDOUT;
	tally_shared_wait(MIN(left_ns / NS_PER_MS + 1, CLIENT_POLL_MS));
	tally_shared_unlock();
	is_interrupted = w->interrupted && w->interrupted(w->arg);
	tally_shared_lock();
	return is_interrupted ? TALLY_EINTR : 0;
}

static bool lookup_is_slow(const struct tally_lookup *l)
{
	return tally_clock_mono_ms() - l->began_ms >= LOOKUP_SLOW_MS;
}

/* Return true while no source has an address, but a first lookup may yet find
 * one. */
static bool lookup_awaits_first(const struct tally *t)
{
	bool is_pending = false;

	for (unsigned i = 0; i < t->n_sources; i++) {
		const struct tally_source *s = &t->sources[i];

		if (s->path || lookup_of(s)->found.count)
			return false;
		is_pending |= !lookup_of(s)->ended_ms;
	}
	return is_pending;
}

int tally_lookup_first(const struct tally *t, const struct tally_wait *w)
{
	int err = 0;

	tally_shared_lock();
	for (unsigned i = 0; i < t->n_sources; i++)
		if (t->sources[i].host)
			lookup_start(lookup_of(&t->sources[i]));
	while (!err && lookup_awaits_first(t))
		err = tally_lookup_wait(w);
	tally_shared_unlock();
	return err;
}

static void lookup_copy(
    const struct tally_lookup *l, struct tally_addresses *out)
{
	const struct tally_address *all = l->found.all;
	unsigned first = 0;

	out->count = l->found.count;
	for (unsigned i = 0; i < out->count; i++)
		if (memcmp(&all[i].storage, &l->avoided.storage, all[i].len) ==
		    0)
			first = i + 1;
	for (unsigned i = 0; i < out->count; i++)
		out->all[i] = all[(first + i) % out->count];
}

int tally_lookup(const struct tally_source *s, const struct tally_wait *w,
    struct tally_addresses *out, struct tally_errmsg *msg)
{
	struct tally_lookup *l;
	int err = 0, rc;

	tally_shared_lock();
	l = lookup_of(s);
	lookup_start(l);
	while (!err && l->is_pending) {
		if (l->found.count && lookup_is_slow(l))
			break;
		err = tally_lookup_wait(w);
	}
	lookup_copy(l, out);
	rc = l->rc;
	tally_shared_unlock();
	if (err == TALLY_EINTR)
		return err;
	if (out->count)
		return 0;
	if (rc)
		return tally_fail(msg, TALLY_ECONN, "cannot resolve %s: %s",
		    s->text, gai_strerror(rc));
	return tally_fail(
	    msg, TALLY_ETIMEDOUT, "cannot resolve %s: timed out", s->text);
}

void tally_lookup_avoid(
    const struct tally_source *s, const struct tally_address *address)
{
	tally_shared_lock();
	lookup_of(s)->avoided = *address;
	tally_shared_unlock();
}

bool tally_lookups_are_busy(void)
{
	for (const struct tally_lookup *l = lookups; l; l = l->next)
		if (l->is_pending && !lookup_is_slow(l))
			return true;
	return false;
}

void tally_lookups_disown(void)
{
	for (struct tally_lookup *l = lookups; l; l = l->next)
		l->is_pending = false;
}
