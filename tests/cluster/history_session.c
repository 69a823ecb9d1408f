// SPDX-License-Identifier: Apache-2.0
/* Checks session guarantees and durability. Each client writes increasing
 * serial numbers to its own key. Local reads with min_revision must see its
 * last write, revisions on one connection must not decrease, and other clients'
 * reads must respect their staleness bound. Acknowledged write-once keys must
 * exist on every node at the end. */
#include <config.h>

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/mem.h"
#include "cluster/history.h"

enum {
	HISTORY_PAGE = 5000,
	HISTORY_LINE = 256,
	HISTORY_VERIFY_MS = 30000,
};

/* --- Per-client keys */

/* Call on the owner's thread or with its lock held. */
static void history_own_key(const struct history_client *owner, char out[64])
{
	(void)snprintf(out, 64, "own/%s/%u/%u", owner->h->prefix, owner->id,
	    owner->own_key);
}

void history_own_write(struct history_client *c)
{
	struct history_call call = {.method = "POST",
	    .target = "/db/api/v1/set",
	    .is_write = true,
	    .may_repeat = true};
	enum history_fate fate;
	char key[64];

	history_own_key(c, key);
	(void)snprintf(call.body, sizeof(call.body),
	    "{\"key\":\"%s\",\"value\":\"%" PRIu64 "\"}", key, c->own_sent + 1);
	fate = history_call(c, &call);
	if (fate == HISTORY_NOT_DONE)
		return;
	(void)pthread_mutex_lock(&c->lock);
	if (fate == HISTORY_DONE) {
		c->own_acked = ++c->own_sent;
		c->acks[c->nacks++ % HISTORY_ACKS] =
		    (struct history_ack){call.end_ns, c->own_acked};
	} else {
		c->own_acked = c->own_sent = c->nacks = 0;
		c->own_key++;
	}
	(void)pthread_mutex_unlock(&c->lock);
}

/* Read a client's key and return the HTTP status. */
static int history_read_own(struct history_client *c, struct talk *t,
    const char *key, const char *consistency)
{
	char target[256];
	struct talk_request r = {.method = "GET",
	    .target = target,
	    .headers = "",
	    .body = "",
	    .deadline_ms = c->h->deadline_ms};

	(void)snprintf(target, sizeof(target),
	    "/db/api/v1/get?key=%s&consistency=%s", key, consistency);
	return talk(t, &r, &c->response);
}

static void history_check_own(
    struct history_client *c, int status, uint64_t at_least, uint64_t revision)
{
	uint64_t value;

	if (status != 200 && status != 404)
		return;
	value = status == 404 ? 0 : (uint64_t)history_number(c, -1);
	if (value < at_least || value > c->own_sent)
		history_violation(c,
		    "read %" PRIu64 " of its own key at %s, with %" PRIu64
		    " acknowledged and %" PRIu64 " sent",
		    value, c->other.path, at_least, c->own_sent);
	if (c->response.revision < revision)
		history_violation(c,
		    "requested from %s revision %" PRIu64 " and got %" PRIu64,
		    c->other.path, revision, c->response.revision);
}

void history_local_read(struct history_client *c)
{
	unsigned node = (unsigned)history_random(c, c->h->nsockets);
	char consistency[64], key[64];
	uint64_t revision = c->seen_revision;
	int status;

	history_own_key(c, key);
	atomic_fetch_add(&c->h->local_reads, 1);
	if (strcmp(c->other.path, c->h->socket[node]) != 0)
		talk_close(&c->other);
	c->other.path = c->h->socket[node];
	(void)snprintf(consistency, sizeof(consistency),
	    "local&min_revision=%" PRIu64, revision);
	status = history_read_own(c, &c->other, key, consistency);
	history_check_own(c, status, c->own_acked, revision);

	status = history_read_own(c, &c->other, key, "local");
	if (status != 200 && status != 404)
		return;
	if (c->local_connection == c->other.connections &&
	    c->response.revision < c->local_revision)
		history_violation(c,
		    "revision %" PRIu64 " after %" PRIu64
		    " on one connection to %s",
		    c->response.revision, c->local_revision, c->other.path);
	c->local_connection = c->other.connections;
	c->local_revision = c->response.revision;
}

/* Get owner's key and the last serial acknowledged by that time, or 0. */
static uint64_t history_acked_by(
    struct history_client *owner, int64_t at_ns, char key[64])
{
	uint64_t serial = 0;

	(void)pthread_mutex_lock(&owner->lock);
	for (uint64_t i = 0; i < HISTORY_ACKS && i < owner->nacks; i++)
		if (owner->acks[i].at_ns <= at_ns &&
		    owner->acks[i].serial > serial)
			serial = owner->acks[i].serial;
	history_own_key(owner, key);
	(void)pthread_mutex_unlock(&owner->lock);
	return serial;
}

void history_bounded_read(struct history_client *c)
{
	struct history_client *owner =
	    &c->h->client[history_random(c, c->h->nclients)];
	int64_t age_ns = (int64_t)c->h->bounded_ms * 1000000;
	char consistency[64], key[64];
	uint64_t value, least;
	int status;

	atomic_fetch_add(&c->h->bounded_reads, 1);
	least = history_acked_by(owner, tally_clock_mono_ns() - age_ns, key);
	(void)snprintf(
	    consistency, sizeof(consistency), "bounded:%u", c->h->bounded_ms);
	status = history_read_own(c, &c->talk, key, consistency);
	if (status > 0 && status != 200 && status != 404 && status != 503 &&
	    status != 504)
		history_violation(c, "a bounded read returned status %d: %s",
		    status, (const char *)c->response.body.p);
	if (status != 200 && status != 404)
		return;
	value = status == 404 ? 0 : (uint64_t)history_number(c, -1);
	if (value < least)
		history_violation(c,
		    "a read with a bound of %u ms saw %" PRIu64 ", but %" PRIu64
		    " had been acknowledged to client %u",
		    c->h->bounded_ms, value, least, owner->id);
}

/* --- Write-once keys */

void history_keep(struct history_client *c)
{
	struct history_call call = {.method = "POST", .is_write = true};
	enum history_fate fate;
	char key[128];

	(void)snprintf(key, sizeof(key), "acked/%s/%u/%08" PRIu64, c->h->prefix,
	    c->id, c->next_key++);
	call.may_repeat = history_random(c, 2) == 0;
	(void)snprintf(call.target, sizeof(call.target), "/db/api/v1/%s",
	    call.may_repeat ? "setnx" : "set");
	(void)snprintf(call.body, sizeof(call.body),
	    "{\"key\":\"%s\",\"value\":\"%s\"}", key, key);
	fate = history_call(c, &call);
	if (fate == HISTORY_DONE && call.status != 200)
		history_violation(c, "%s returned status %d for the new key %s",
		    call.target, call.status, key);
	else if (fate == HISTORY_DONE)
		(void)fprintf(c->h->acked, "%s\n", key);
}

struct history_keys {
	char **key;
	size_t n, cap;
};

static void history_keys_add(struct history_keys *k, const char *p, size_t len)
{
	if (k->n == k->cap) {
		k->cap = 2 * k->cap + 1024;
		k->key = tally_realloc(k->key, k->cap * sizeof(*k->key));
	}
	k->key[k->n++] = tally_memdup(p, len);
}

static void history_keys_fini(struct history_keys *k)
{
	for (size_t i = 0; i < k->n; i++)
		free(k->key[i]);
	free(k->key);
}

static int history_keys_cmp(const void *a, const void *b)
{
	return strcmp(*(char *const *)a, *(char *const *)b);
}

static bool history_read_acked(const char *path, struct history_keys *out)
{
	FILE *f = fopen(path, "re");
	char line[HISTORY_LINE];

	if (!f) {
		perror(path);
		return false;
	}
	while (fgets(line, sizeof(line), f))
		history_keys_add(out, line, strcspn(line, "\n"));
	(void)fclose(f);
	qsort(out->key, out->n, sizeof(*out->key), history_keys_cmp);
	return true;
}

/* Collect a page's keys that have the expected value; false on the last
 * page. */
static bool history_add_page(const char *body, struct history_keys *out)
{
	static const char key[] = "{\"key\":\"", value[] = "\",\"value\":\"";
	const char *p = body, *v;
	size_t len;

	while ((p = strstr(p, key)) != NULL) {
		p += sizeof(key) - 1;
		len = strcspn(p, "\"");
		v = p + len + sizeof(value) - 1;
		if (strncmp(p + len, value, sizeof(value) - 1) == 0 &&
		    strncmp(v, p, len) == 0 && v[len] == '"')
			history_keys_add(out, p, len);
		p = v;
	}
	return strstr(body, "\"more\":true") != NULL;
}

/* List a node's local keys once it has caught up with the cluster. */
static bool history_list(const char *path, struct history_keys *out)
{
	struct talk_response a = {0};
	char target[512];
	struct talk_request r = {.method = "GET",
	    .target = target,
	    .headers = "",
	    .body = "",
	    .deadline_ms = HISTORY_VERIFY_MS};
	struct talk t;
	bool more;
	int status;

	talk_init(&t, path);
	tally_buf_init(&a.body, 64 << 20);
	do {
		(void)snprintf(target, sizeof(target),
		    "/db/api/v1/iterate/prefix?prefix=acked/&values=1&limit=%d"
		    "&consistency=linearizable%s%s",
		    HISTORY_PAGE, out->n ? "&after=" : "",
		    out->n ? out->key[out->n - 1] : "");
		status = talk(&t, &r, &a);
		more = status == 200 &&
		       history_add_page((const char *)a.body.p, out);
	} while (more);
	if (status != 200)
		(void)fprintf(stderr,
		    "history: %s returned status %d to a listing\n", path,
		    status);
	talk_close(&t);
	tally_buf_fini(&a.body);
	qsort(out->key, out->n, sizeof(*out->key), history_keys_cmp);
	return status == 200;
}

unsigned long history_verify(const struct history *h, const char *path)
{
	struct history_keys acked = {0}, there;
	unsigned long lost = 0;
	bool is_there;

	if (!history_read_acked(path, &acked))
		return 1;
	for (unsigned i = 0; i < h->nsockets; i++) {
		there = (struct history_keys){0};
		if (!history_list(h->socket[i], &there))
			lost++;
		for (size_t k = 0; k < acked.n; k++) {
			is_there = there.n &&
				   bsearch(&acked.key[k], there.key, there.n,
				       sizeof(*there.key), history_keys_cmp);
			if (!is_there && lost++ < 10)
				(void)fprintf(stderr,
				    "history: LOST: %s was acknowledged, and %s does not have it\n",
				    acked.key[k], h->socket[i]);
		}
		(void)printf("%s has %zu keys, %zu acknowledged\n",
		    h->socket[i], there.n, acked.n);
		history_keys_fini(&there);
	}
	if (acked.n == 0)
		lost++;
	history_keys_fini(&acked);
	return lost;
}
