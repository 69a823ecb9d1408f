// SPDX-License-Identifier: Apache-2.0
/*
 * The mutex that all clients of a process share, and safety across fork(2).
 *
 * A child has only the thread that forked, so a lock that another thread held
 * would never be released. The handlers of pthread_atfork(3) therefore let a
 * fork proceed only while no thread holds our mutex, or has called OpenSSL or
 * the resolver, which have locks of their own. None of this waits for a server.
 *
 * The child closes its copies of the connections at once. Later, the program
 * may have closed them itself and reused their numbers.
 */
#include <config.h>

#include "client/client_priv.h"

#include <signal.h>

#include "base/thread.h"

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed;
static unsigned forks;    /* threads that wait to fork */
static unsigned blockers; /* threads within tally_fork_block() */

/* How many of these critical sections the thread is in. It cannot be cancelled
 * meanwhile, or the section would never end. */
static thread_local volatile sig_atomic_t depth;
static thread_local int cancel_state;

static void enter(void)
{
	if (depth++ == 0)
		(void)pthread_setcancelstate(
		    PTHREAD_CANCEL_DISABLE, &cancel_state);
}

static void leave(void)
{
	if (depth == 1)
		(void)pthread_setcancelstate(cancel_state, NULL);
	depth--;
}

void tally_shared_lock(void)
{
	enter();
	(void)pthread_mutex_lock(&mutex);
}

void tally_shared_unlock(void)
{
	(void)pthread_mutex_unlock(&mutex);
	leave();
}

void tally_shared_wait(tally_msec at_most_ms)
{
	(void)tally_cond_wait_ms(&changed, &mutex, at_most_ms);
}

void tally_shared_notify(void)
{
	(void)pthread_cond_broadcast(&changed);
}

void tally_fork_block(void)
{
	enter();
	tally_shared_lock();
	while (forks) /* or busy threads could delay a fork for ever */
		(void)pthread_cond_wait(&changed, &mutex);
	blockers++;
	tally_shared_unlock();
}

void tally_fork_unblock(void)
{
	tally_shared_lock();
	if (--blockers == 0 && forks)
		tally_shared_notify();
	tally_shared_unlock();
	leave();
}

/* Whether a signal handler forks within a critical section of its thread, which
 * cannot wait for itself. As POSIX says, that child must not use
 * the library. */
static bool is_nested(void)
{
	return depth > 1;
}

static void before_fork(void)
{
	enter();
	if (is_nested())
		return;
	(void)pthread_mutex_lock(&mutex);
	forks++;
	while (blockers || tally_lookups_are_busy())
		tally_shared_wait(CLIENT_POLL_MS);
}

static void in_parent(void)
{
	if (is_nested()) {
		leave();
		return;
	}
	forks--;
	tally_shared_notify();
	tally_shared_unlock();
}

static void in_child(void)
{
	tally_conns_disown();
	if (is_nested()) {
		leave();
		return;
	}
	forks = 0;
	tally_cond_init(&changed); /* its waiters do not exist here */
	tally_lookups_disown();
	tally_shared_unlock();
}

static void shared_init(void)
{
	int err;

	tally_cond_init(&changed);
	err = pthread_atfork(before_fork, in_parent, in_child);
	tally_assert(err == 0); /* It fails only without memory. */
}

void tally_shared_init(void)
{
	static pthread_once_t once = PTHREAD_ONCE_INIT;

	(void)pthread_once(&once, shared_init);
}
