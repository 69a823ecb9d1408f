// SPDX-License-Identifier: Apache-2.0
/*
 * Writers for the crash tests. Each tracks the expected values of its own keys
 * across daemon crashes and checks them against every response. SIGTERM
 * triggers a final check and ends the program.
 *
 * usage: writers SOCKET SEED THREADS
 *
 * once/W   a counter, bumped with idempotency keys: exactly once, always
 * maybe/W  a counter, bumped without: at most one more for each unknown outcome
 * pair/W/N two counters, bumped by one transaction: always equal
 * chain/W  compare and swap by revision: there is one writer, so none may fail
 * slot/W/N values, overwritten and deleted
 * brief/W  a value that expires
 */
#include <config.h>

#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/clock.h"
#include "base/mem.h"
#include "client/client.h"

enum {
	WRITERS_MAX = 64,
	WRITERS_SLOTS = 128,
	WRITERS_VALUE_MAX = 3000,
	/* Give up after this long without a response. The scripts make outages
	 * whose length depends on the machine,
	 * so this is their deadline too. */
	WRITERS_SILENCE_MS = 120000,
};

/* A counter known to lie within a range. */
struct counter {
	int64_t lo;
	int64_t hi;
};

struct writer {
	pthread_t thread;
	unsigned id;
	uint64_t random;
	struct tally *t;
	tally_msec answered_ms;
	bool disturbed; /* since the last full check */
	uint64_t acked;
	uint64_t unknown;
	uint64_t full; /* refused: no space */

	int64_t once;
	struct counter maybe;
	struct counter pair;
	uint64_t chain;
	uint64_t chain_revision;
	uint64_t serial;
	uint64_t slot[WRITERS_SLOTS]; /* serial of its value, 0 = none */
	char value[WRITERS_VALUE_MAX + 1];
};

static atomic_bool writers_stop;

[[noreturn]] static void TALLY_PRINTF(2, 3)
    writers_fail(const struct writer *w, const char *fmt, ...)
{
	va_list ap;

	(void)fprintf(stderr, "writers: FAIL: writer %u: ", w->id);
	va_start(ap, fmt);
	(void)vfprintf(stderr, fmt, ap);
	va_end(ap);
	(void)fprintf(stderr, "\n");
	exit(1);
}

static uint64_t writers_random(struct writer *w)
{
	uint64_t x = w->random;

	x ^= x << 13;
	x ^= x >> 7;
	x ^= x << 17;
	return w->random = x;
}

/* --- calls */

enum outcome { WRITERS_DONE, WRITERS_NOT_DONE, WRITERS_UNKNOWN };

/* Callers that expect a refusal must check *out_err. */
static enum outcome writers_outcome(struct writer *w, int err, int *out_err)
{
	const struct timespec pause = {.tv_nsec = 2000000};
	tally_msec now = tally_clock_mono_ms();

	*out_err = 0;
	if (err == TALLY_EFULL) { /* avoid a busy loop */
		(void)nanosleep(&pause, NULL);
		w->answered_ms = now;
		w->full++;
		return WRITERS_NOT_DONE;
	}
	if (err != TALLY_ECONN && err != TALLY_EUNKNOWN &&
	    err != TALLY_ENOQUORUM && err != TALLY_EAGAIN &&
	    err != TALLY_EBUSY) {
		*out_err = err;
		w->answered_ms = now;
		w->acked++;
		return WRITERS_DONE;
	}
	w->disturbed = true;
	if (now - w->answered_ms > WRITERS_SILENCE_MS)
		writers_fail(
		    w, "no response for %d s", WRITERS_SILENCE_MS / 1000);
	if (err != TALLY_EUNKNOWN)
		return WRITERS_NOT_DONE;
	w->unknown++;
	return WRITERS_UNKNOWN;
}

/* Parse the nth "data":"NUMBER" of a response. */
static int64_t writers_number(
    struct writer *w, const struct tally_response *a, unsigned nth)
{
	static const char mark[] = "\"data\":\"";
	char text[512];
	const char *p = text;

	if (a->body.len >= sizeof(text))
		writers_fail(w, "a response of %zu bytes", a->body.len);
	memcpy(text, a->body.p, a->body.len);
	text[a->body.len] = '\0';
	for (unsigned i = 0; p && i <= nth; i++) {
		p = strstr(p, mark);
		p = p ? p + sizeof(mark) - 1 : NULL;
	}
	if (!p)
		writers_fail(w, "no number in '%s'", text);
	return strtoll(p, NULL, 10);
}

static int writers_post(struct writer *w, const char *target, const char *body,
    const char *idempotency, struct tally_response *a)
{
	struct tally_request call = {.method = "POST",
	    .target = target,
	    .body = tally_bytes_str(body),
	    .idempotency = idempotency};

	return tally_do(w->t, &call, a);
}

/* Retry a read until it completes. Returns false if the key does not exist. */
static bool writers_get(struct writer *w, const char *key,
    struct tally_buf *value, uint64_t *out_revision)
{
	struct tally_errmsg msg;
	int err;

	do {
		tally_buf_reset(value);
		err = tally_get(
		    w->t, tally_bytes_str(key), value, out_revision, &msg);
	} while (writers_outcome(w, err, &err) != WRITERS_DONE);
	if (err && err != TALLY_ENOTFOUND)
		writers_fail(w, "get %s: %s", key, msg.text);
	return err == 0;
}

static int64_t writers_get_number(struct writer *w, const char *key)
{
	struct tally_buf v;
	int64_t n = 0;

	tally_buf_init(&v, WRITERS_VALUE_MAX);
	if (writers_get(w, key, &v, NULL)) {
		tally_buf_u8(&v, 0);
		n = strtoll((const char *)v.p, NULL, 10);
	}
	tally_buf_fini(&v);
	return n;
}

/* Settle an unknown outcome by completing a later write. A delete needs no
 * space. */
static void writers_barrier(struct writer *w)
{
	struct tally_errmsg msg;
	char key[64];
	int err;

	(void)snprintf(key, sizeof(key), "barrier/%u", w->id);
	do {
		err = tally_delete(w->t, tally_bytes_str(key), NULL, &msg);
	} while (writers_outcome(w, err, &err) != WRITERS_DONE);
	if (err)
		writers_fail(w, "%s: %s", key, msg.text);
}

/* --- counters */

static void writers_see(
    struct writer *w, const char *key, struct counter *c, int64_t v, int more)
{
	if (v < c->lo + more || v > c->hi + more)
		writers_fail(w,
		    "%s is %" PRId64 ", but %" PRId64 " to %" PRId64
		    " were acknowledged or may have been done",
		    key, v, c->lo + more, c->hi + more);
	c->lo = c->hi = v;
}

static void writers_once(struct writer *w)
{
	char body[128], id[64];
	struct tally_response a = {0};
	bool maybe = false;
	enum outcome o;
	int err;

	(void)snprintf(
	    body, sizeof(body), "{\"key\":\"once/%u\",\"value\":\"1\"}", w->id);
	(void)snprintf(id, sizeof(id), "once-%u-%" PRId64, w->id, w->once);
	do {
		err = writers_post(w, "/db/api/v1/bump", body, id, &a);
		o = writers_outcome(w, err, &err);
		maybe |= o == WRITERS_UNKNOWN;
		if (o == WRITERS_NOT_DONE && !maybe &&
		    atomic_load(&writers_stop)) { /* a disk may stay full */
			tally_response_fini(&a);
			return;
		}
	} while (o != WRITERS_DONE);
	if (err)
		writers_fail(w, "bump: %s", a.error.text);
	w->once++;
	if (writers_number(w, &a, 0) != w->once)
		writers_fail(w,
		    "once is %" PRId64 " after %" PRId64
		    " bumps, each done exactly once",
		    writers_number(w, &a, 0), w->once);
	tally_response_fini(&a);
}

static void writers_maybe(struct writer *w)
{
	struct tally_response a = {0};
	char body[128];
	int err;

	(void)snprintf(body, sizeof(body),
	    "{\"key\":\"maybe/%u\",\"value\":\"1\"}", w->id);
	err = writers_post(w, "/db/api/v1/bump", body, NULL, &a);
	switch (writers_outcome(w, err, &err)) {
	case WRITERS_DONE:
		if (err)
			writers_fail(w, "bump: %s", a.error.text);
		writers_see(w, "maybe", &w->maybe, writers_number(w, &a, 0), 1);
		break;
	case WRITERS_UNKNOWN:
		writers_barrier(w);
		w->maybe.hi++;
		break;
	case WRITERS_NOT_DONE:
		break;
	}
	tally_response_fini(&a);
}

static void writers_pair(struct writer *w)
{
	struct tally_response a = {0};
	char body[256];
	int err;

	(void)snprintf(body, sizeof(body),
	    "{\"then\":[{\"op\":\"bump\",\"key\":\"pair/%u/"
	    "a\",\"value\":\"1\"},"
	    "{\"op\":\"bump\",\"key\":\"pair/%u/b\",\"value\":\"1\"}]}",
	    w->id, w->id);
	err = writers_post(w, "/db/api/v1/txn", body, NULL, &a);
	switch (writers_outcome(w, err, &err)) {
	case WRITERS_DONE:
		if (err)
			writers_fail(w, "txn: %s", a.error.text);
		if (writers_number(w, &a, 0) != writers_number(w, &a, 1))
			writers_fail(w, "a transaction was applied partially");
		writers_see(w, "pair", &w->pair, writers_number(w, &a, 0), 1);
		break;
	case WRITERS_UNKNOWN:
		writers_barrier(w);
		w->pair.hi++;
		break;
	case WRITERS_NOT_DONE:
		break;
	}
	tally_response_fini(&a);
}

/* --- a chain of compare and swap */

static void writers_chain_read(struct writer *w, bool maybe_next)
{
	uint64_t revision = 0, v = 0;
	struct tally_buf buf;
	char key[64];

	(void)snprintf(key, sizeof(key), "chain/%u", w->id);
	tally_buf_init(&buf, WRITERS_VALUE_MAX);
	if (writers_get(w, key, &buf, &revision)) {
		tally_buf_u8(&buf, 0);
		v = strtoull((const char *)buf.p, NULL, 10);
	}
	tally_buf_fini(&buf);
	if (v != w->chain && !(maybe_next && v == w->chain + 1))
		writers_fail(w,
		    "chain is %" PRIu64 ", but %" PRIu64 " was acknowledged", v,
		    w->chain);
	if (v == w->chain && w->chain_revision && revision != w->chain_revision)
		writers_fail(
		    w, "chain's revision differs from the acknowledged one");
	w->chain = v;
	w->chain_revision = revision;
}

static void writers_chain(struct writer *w)
{
	struct tally_response a = {0};
	char body[160];
	int err;

	(void)snprintf(body, sizeof(body),
	    w->chain ? "{\"key\":\"chain/%u\",\"new_value\":\"%" PRIu64
		       "\",\"revision\":%" PRIu64 "}"
		     : "{\"key\":\"chain/%u\",\"value\":\"%" PRIu64 "\"}",
	    w->id, w->chain + 1, w->chain_revision);
	err = writers_post(w, w->chain ? "/db/api/v1/cas" : "/db/api/v1/setnx",
	    body, NULL, &a);
	switch (writers_outcome(w, err, &err)) {
	case WRITERS_DONE:
		if (err)
			writers_fail(
			    w, "chain %" PRIu64 ": %s", w->chain, a.error.text);
		w->chain++;
		w->chain_revision = a.etag;
		break;
	case WRITERS_UNKNOWN:
		writers_barrier(w);
		writers_chain_read(w, true);
		break;
	case WRITERS_NOT_DONE:
		break;
	}
	tally_response_fini(&a);
}

/* --- values */

/* Generate a value that is unique to this serial. */
static size_t writers_value(struct writer *w, uint64_t serial)
{
	size_t len = (size_t)(serial * 7919 % WRITERS_VALUE_MAX);
	int n = snprintf(
	    w->value, sizeof(w->value), "%u.%" PRIu64 ".", w->id, serial);

	for (size_t i = (size_t)n; i < len; i++)
		w->value[i] = (char)('a' + (serial + i) % 26);
	len = len > (size_t)n ? len : (size_t)n;
	w->value[len] = '\0';
	return len;
}

static bool writers_is(
    struct writer *w, const struct tally_buf *v, uint64_t serial)
{
	size_t len = writers_value(w, serial);

	return v->len == len && memcmp(v->p, w->value, len) == 0;
}

/* The slot holds its serial, or after an unknown outcome may hold the other. */
static void writers_slot_check(
    struct writer *w, unsigned i, bool unknown, uint64_t other)
{
	struct tally_buf v;
	char key[64];
	bool there;

	(void)snprintf(key, sizeof(key), "slot/%u/%u", w->id, i);
	tally_buf_init(&v, WRITERS_VALUE_MAX);
	there = writers_get(w, key, &v, NULL);
	if (unknown && (there ? other && writers_is(w, &v, other) : !other))
		w->slot[i] = other;
	else if (there ? !w->slot[i] || !writers_is(w, &v, w->slot[i])
		       : w->slot[i] != 0)
		writers_fail(w,
		    "%s holds '%.20s', not what was acknowledged (%" PRIu64 ")",
		    key, there ? (const char *)v.p : "", w->slot[i]);
	tally_buf_fini(&v);
}

static void writers_slot(struct writer *w)
{
	unsigned i = (unsigned)(writers_random(w) % WRITERS_SLOTS);
	uint64_t serial = writers_random(w) % 4 ? ++w->serial : 0;
	struct tally_errmsg msg;
	char key[64];
	int err;

	(void)snprintf(key, sizeof(key), "slot/%u/%u", w->id, i);
	if (serial)
		err = tally_set(w->t, tally_bytes_str(key),
		    tally_bytes(w->value, writers_value(w, serial)), 0, NULL,
		    &msg);
	else
		err = tally_delete(w->t, tally_bytes_str(key), NULL, &msg);
	switch (writers_outcome(w, err, &err)) {
	case WRITERS_DONE:
		if (err)
			writers_fail(w, "%s: %s", key, msg.text);
		w->slot[i] = serial;
		break;
	case WRITERS_UNKNOWN:
		writers_barrier(w);
		writers_slot_check(w, i, true, serial);
		break;
	case WRITERS_NOT_DONE:
		break;
	}
}

static void writers_brief(struct writer *w)
{
	struct tally_errmsg msg;
	char key[64];
	int err;

	(void)snprintf(key, sizeof(key), "brief/%u", w->id);
	err = tally_set(
	    w->t, tally_bytes_str(key), tally_bytes_str("x"), 1, NULL, &msg);
	(void)writers_outcome(w, err, &err);
	if (err)
		writers_fail(w, "%s: %s", key, msg.text);
}

/* --- main */

static void writers_check_all(struct writer *w)
{
	char key[64];

	w->disturbed = false;
	for (unsigned i = 0; i < WRITERS_SLOTS; i++)
		writers_slot_check(w, i, false, 0);
	writers_chain_read(w, false);
	(void)snprintf(key, sizeof(key), "once/%u", w->id);
	if (writers_get_number(w, key) != w->once)
		writers_fail(w, "%s is not %" PRId64, key, w->once);
	(void)snprintf(key, sizeof(key), "maybe/%u", w->id);
	writers_see(w, key, &w->maybe, writers_get_number(w, key), 0);
	(void)snprintf(key, sizeof(key), "pair/%u/a", w->id);
	writers_see(w, key, &w->pair, writers_get_number(w, key), 0);
	(void)snprintf(key, sizeof(key), "pair/%u/b", w->id);
	writers_see(w, key, &w->pair, writers_get_number(w, key), 0);
}

static void *writers_main(void *arg)
{
	static void (*const ops[])(struct writer *) = {writers_once,
	    writers_once, writers_maybe, writers_pair, writers_chain,
	    writers_slot, writers_slot, writers_slot};
	struct writer *w = arg;

	w->answered_ms = tally_clock_mono_ms();
	while (!atomic_load(&writers_stop)) {
		uint64_t r = writers_random(w);

		if (r % 256 == 0)
			writers_brief(w);
		else
			ops[r / 256 % (sizeof(ops) / sizeof(ops[0]))](w);
		if (w->disturbed)
			writers_check_all(w);
	}
	writers_check_all(w);
	return NULL;
}

static void writers_start(
    struct writer *w, const char *socket, uint64_t seed, unsigned id)
{
	struct tally_opts opts = {
	    .source = socket, .linearizable = true, .deadline_ms = 10000};
	struct tally_errmsg msg;

	w->id = id;
	w->random = (seed + 1) * 0x9e3779b97f4a7c15 + id;
	if (tally_open(&opts, &w->t, &msg))
		writers_fail(w, "%s", msg.text);
	if (pthread_create(&w->thread, NULL, writers_main, w))
		writers_fail(w, "no thread");
}

int main(int argc, char **argv)
{
	unsigned n = argc == 4 ? (unsigned)atoi(argv[3]) : 0;
	uint64_t acked = 0, unknown = 0, full = 0;
	struct writer *w;
	sigset_t set;
	int sig;

	if (n < 1 || n > WRITERS_MAX) {
		(void)fprintf(stderr, "usage: writers SOCKET SEED THREADS\n");
		return 2;
	}
	(void)sigemptyset(&set);
	(void)sigaddset(&set, SIGTERM);
	(void)pthread_sigmask(SIG_BLOCK, &set, NULL);
	w = tally_alloc(n * sizeof(*w));
	for (unsigned i = 0; i < n; i++)
		writers_start(&w[i], argv[1], strtoull(argv[2], NULL, 10), i);
	(void)sigwait(&set, &sig);
	atomic_store(&writers_stop, true);
	for (unsigned i = 0; i < n; i++) {
		(void)pthread_join(w[i].thread, NULL);
		acked += w[i].acked;
		unknown += w[i].unknown;
		full += w[i].full;
		tally_close(w[i].t);
	}
	free(w);
	(void)printf("%" PRIu64 " answers, %" PRIu64
		     " unknown outcomes, %" PRIu64
		     " refused for lack of space\n",
	    acked, unknown, full);
	return acked ? 0 : 1;
}
