// SPDX-License-Identifier: Apache-2.0
/* Host name resolution with a deadline. getaddrinfo(3) cannot be cancelled, so
 * it runs in a detached thread. Concurrent requests for one source share that
 * thread, which may outlive them. */
#include <config.h>

#include "client/client_priv.h"

#include <netdb.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/mem.h"

enum { LOOKUP_NS_PER_S = 1000000000, LOOKUP_NS_PER_MS = 1000000 };

struct tally_lookup {
	unsigned refs; /* lookup_lock protects refs, is_done and done */
	bool is_done;
	pthread_cond_t done;
	int rc;
	char *host;
	char *port;
	struct addrinfo *all;
};

/* Also protects the lookup fields of struct tally_source. */
static pthread_mutex_t lookup_lock = PTHREAD_MUTEX_INITIALIZER;

static struct tally_lookup *lookup_new(const struct tally_source *s)
{
	struct tally_lookup *l = tally_new(struct tally_lookup);
	pthread_condattr_t attr;

	(void)pthread_condattr_init(&attr);
	(void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
	(void)pthread_cond_init(&l->done, &attr);
	(void)pthread_condattr_destroy(&attr);
	l->host = tally_strdup(s->host);
	l->port = tally_strdup(s->port);
	l->refs = 1;
	return l;
}

void tally_lookup_unref(struct tally_lookup *l)
{
	bool is_last;

	if (!l)
		return;
	(void)pthread_mutex_lock(&lookup_lock);
	is_last = --l->refs == 0;
	(void)pthread_mutex_unlock(&lookup_lock);
	if (!is_last)
		return;
	if (l->all)
		freeaddrinfo(l->all);
	(void)pthread_cond_destroy(&l->done);
	free(l->host);
	free(l->port);
	free(l);
}

const struct addrinfo *tally_lookup_all(const struct tally_lookup *l)
{
	return l->all;
}

static int lookup_resolve(struct tally_lookup *l, int flags)
{
	struct addrinfo hints = {.ai_family = AF_UNSPEC,
	    .ai_socktype = SOCK_STREAM,
	    .ai_flags = flags | AI_NUMERICSERV};

	return getaddrinfo(l->host, l->port, &hints, &l->all);
}

static void *lookup_main(void *arg)
{
	struct tally_lookup *l = arg;
	int rc = lookup_resolve(l, AI_ADDRCONFIG);

	(void)pthread_mutex_lock(&lookup_lock);
	l->rc = rc;
	l->is_done = true;
	(void)pthread_cond_broadcast(&l->done);
	(void)pthread_mutex_unlock(&lookup_lock);
	tally_lookup_unref(l);
	return NULL;
}

/* Start the resolver thread with all signals blocked. */
static void lookup_start(struct tally_lookup *l)
{
	pthread_attr_t attr;
	pthread_t thread;
	sigset_t all, old;

	(void)sigfillset(&all);
	(void)pthread_sigmask(SIG_SETMASK, &all, &old);
	(void)pthread_attr_init(&attr);
	(void)pthread_attr_setdetachstate(&attr, PTHREAD_CREATE_DETACHED);
	if (pthread_create(&thread, &attr, lookup_main, l)) {
		l->rc = EAI_MEMORY;
		l->is_done = true;
		l->refs--;
	}
	(void)pthread_attr_destroy(&attr);
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);
}

/* Return a reference to the pending lookup for s, starting one if necessary. */
static struct tally_lookup *lookup_join(struct tally_source *s)
{
	struct tally_lookup *l, *old = NULL;

	(void)pthread_mutex_lock(&lookup_lock);
	if (!s->lookup || s->lookup->is_done) {
		old = s->lookup;
		s->lookup = lookup_new(s);
		s->lookup->refs++; /* owned by the thread */
		lookup_start(s->lookup);
	}
	l = s->lookup;
	l->refs++;
	(void)pthread_mutex_unlock(&lookup_lock);
	tally_lookup_unref(old);
	return l;
}

static int lookup_wait(struct tally_lookup *l, const struct tally_wait *w)
{
	int err = 0;

	(void)pthread_mutex_lock(&lookup_lock);
	while (!l->is_done && !err) {
		tally_nsec now = tally_clock_mono_ns(), end = w->deadline_ns;
		tally_nsec poll_ns = now + CLIENT_POLL_MS * LOOKUP_NS_PER_MS;
		struct timespec t;

		if (w->interrupted && end > poll_ns)
			end = poll_ns;
		t.tv_sec = end / LOOKUP_NS_PER_S;
		t.tv_nsec = end % LOOKUP_NS_PER_S;
		if (now >= w->deadline_ns)
			err = TALLY_ETIMEDOUT;
		else
			(void)pthread_cond_timedwait(
			    &l->done, &lookup_lock, &t);
		if (!l->is_done && w->interrupted) {
			(void)pthread_mutex_unlock(&lookup_lock);
			if (w->interrupted(w->arg))
				err = TALLY_EINTR;
			(void)pthread_mutex_lock(&lookup_lock);
		}
	}
	(void)pthread_mutex_unlock(&lookup_lock);
	return err;
}

int tally_lookup(struct tally_source *s, const struct tally_wait *w,
    struct tally_lookup **out, struct tally_errmsg *msg)
{
	struct tally_lookup *l = lookup_new(s);
	int err = 0;

	l->rc = lookup_resolve(l, AI_NUMERICHOST);
	if (l->rc == EAI_NONAME) {
		tally_lookup_unref(l);
		l = lookup_join(s);
		err = lookup_wait(l, w);
	}
	if (err == TALLY_ETIMEDOUT)
		err = tally_fail(
		    msg, TALLY_ECONN, "cannot resolve %s: timed out", s->text);
	else if (!err && l->rc)
		err = tally_fail(msg, TALLY_ECONN, "cannot resolve %s: %s",
		    s->text, gai_strerror(l->rc));
	if (err)
		tally_lookup_unref(l);
	else
		*out = l;
	return err;
}

/* --- last working address */

void tally_lookup_save(struct tally_source *s, const struct addrinfo *ai)
{
	(void)pthread_mutex_lock(&lookup_lock);
	if (ai->ai_addrlen <= sizeof(s->last)) {
		memcpy(&s->last, ai->ai_addr, ai->ai_addrlen);
		s->last_len = ai->ai_addrlen;
	}
	(void)pthread_mutex_unlock(&lookup_lock);
}

socklen_t tally_lookup_last(
    struct tally_source *s, struct sockaddr_storage *out)
{
	socklen_t len;

	(void)pthread_mutex_lock(&lookup_lock);
	*out = s->last;
	len = s->last_len;
	(void)pthread_mutex_unlock(&lookup_lock);
	return len;
}
