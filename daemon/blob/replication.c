// SPDX-License-Identifier: Apache-2.0
/* Chunk transfers between members. A worker sends a group of requests in
 * parallel and waits for enough acknowledgements. The group is
 * reference-counted so that late replies are harmless. */
#include <config.h>

#include "daemon/blob/blob_priv.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "daemon/metrics/metrics.h"

enum {
	PEER_WAIT_MS = 5000,
	PEER_POLL_MS = 10,
	VISIBLE_POLL_NS = 100000, /* at first */
	CANDIDATE_WAIT_MS = 1000, /* per chunk */
	PATCHES_MAX = 8,          /* in transit */
};

struct blob_group;

struct blob_call {
	struct blob_group *group;
	uint64_t id;
	int err; /* TALLY_EAGAIN until the reply arrives */
	struct tally_buf reply;
};

/* One request sent to several members. Protected by blob.lock. */
struct blob_group {
	struct blob *blob;
	unsigned refs;
	unsigned pending;
	unsigned acks; /* successful replies with an empty body */
	unsigned n;
	bool is_small;  /* need not queue behind the chunks in transit */
	bool is_patch;  /* counts in blob.patches */
	uint64_t index; /* result of a ReadIndex request */
	struct tally_buf whole; /* the MSG_BLOB_PUT for a MSG_BLOB_PATCH */
	struct blob_call calls[MSG_MEMBERS_MAX];
};

static struct blob_group *group_new(struct blob *b)
{
	struct blob_group *g = tally_new(struct blob_group);

	g->blob = b;
	g->refs = 1;
	return g;
}

/* The caller holds blob.lock. */
static void group_unref(struct blob_group *g)
{
	if (--g->refs)
		return;
	for (unsigned i = 0; i < g->n; i++)
		tally_buf_fini(&g->calls[i].reply);
	tally_buf_fini(&g->whole);
	g->blob->patches -= g->is_patch;
	free(g);
}

static void group_free(struct blob_group *g)
{
	struct blob *b = g->blob;

	pthread_mutex_lock(&b->lock);
	group_unref(g);
	pthread_mutex_unlock(&b->lock);
}

/* Runs on the peer thread. */
static void on_reply(int err, struct tally_bytes body, void *arg)
{
	struct blob_call *a = arg;
	struct blob_group *g = a->group;
	struct blob *b = g->blob;

	pthread_mutex_lock(&b->lock);
	if (!err)
		tally_buf_put(&a->reply, body.p, body.len);
	a->err = err ? err : a->reply.err;
	g->pending--;
	g->acks += !a->err && body.len == 0;
	(void)pthread_cond_broadcast(&b->replied);
	group_unref(g);
	pthread_mutex_unlock(&b->lock);
}

/* Send the whole chunk to a member that lacks the base. Do so even if a
 * majority has replied, or it would lack the base of the next patch too. Runs
 * on the peer thread. */
static void on_patch_reply(int err, struct tally_bytes body, void *arg)
{
	struct blob_call *a = arg;

	if (err != TALLY_ENOTFOUND) {
		on_reply(err, body, a);
		return;
	}
	transport_call(a->group->blob->opts.transport,
	    &(struct transport_call){.id = a->id,
		.is_bulk = true,
		.type = MSG_BLOB_PUT,
		.body = tally_buf_bytes(&a->group->whole),
		.timeout_ms = BLOB_TRANSFER_MS,
		.cb = on_reply,
		.arg = a});
}

static void group_call(struct blob_group *g, uint64_t id, enum msg_type type,
    struct tally_bytes body, unsigned timeout_ms)
{
	struct blob *b = g->blob;
	struct blob_call *a;
	struct transport_call c = {.id = id,
	    .is_bulk = !g->is_small,
	    .type = (uint16_t)type,
	    .body = body,
	    .timeout_ms = timeout_ms,
	    .cb = type == MSG_BLOB_PATCH ? on_patch_reply : on_reply};

	pthread_mutex_lock(&b->lock);
	a = &g->calls[g->n++];
	a->group = g;
	a->id = id;
	a->err = TALLY_EAGAIN;
	tally_buf_init(&a->reply, TRANSPORT_MESSAGE_MAX);
	g->refs++;
	g->pending++;
	pthread_mutex_unlock(&b->lock);
	c.arg = a;
	transport_call(b->opts.transport, &c);
}

/* Wait for a reply with b->lock held. Returns false on timeout or shutdown. */
static bool peer_sleep(struct blob *b, tally_msec until_ms)
{
	return !blob_is_stopping(b) && tally_cond_wait_until(&b->replied,
					   &b->lock, until_ms * NS_PER_MS);
}

/* Wait for need acknowledgements, and return whether they arrived. */
static bool group_wait(struct blob_group *g, unsigned need, unsigned timeout_ms)
{
	tally_msec until_ms = tally_clock_mono_ms() + timeout_ms;
	struct blob *b = g->blob;
	bool is_enough;

	pthread_mutex_lock(&b->lock);
	while (g->acks < need && g->pending && peer_sleep(b, until_ms))
		;
	is_enough = g->acks >= need;
	pthread_mutex_unlock(&b->lock);
	return is_enough;
}

/* Return the reason for a missed quorum. */
static int group_err(struct blob_group *g)
{
	int err = TALLY_ENOQUORUM;

	pthread_mutex_lock(&g->blob->lock);
	for (unsigned i = 0; i < g->n; i++)
		if (g->calls[i].err == TALLY_EFULL)
			err = TALLY_EFULL;
	pthread_mutex_unlock(&g->blob->lock);
	return err;
}

/* --- storing chunks */

struct blob_voters {
	uint64_t ids[MSG_MEMBERS_MAX]; /* excluding this node */
	unsigned n;
	unsigned need; /* acknowledgements required from them */
	bool has_standby;
};

static void peer_voters(struct blob *b, struct blob_voters *out)
{
	struct node_member m[MSG_MEMBERS_MAX];
	size_t n = node_members(b->opts.node, m, MSG_MEMBERS_MAX);
	unsigned all = 0;

	*out = (struct blob_voters){0};
	for (size_t i = 0; i < n; i++) {
		out->has_standby |= m[i].role == MSG_ROLE_STANDBY;
		if (m[i].role != MSG_ROLE_VOTER)
			continue;
		all++;
		if (m[i].id != b->opts.id)
			out->ids[out->n++] = m[i].id;
	}
	/* A joining node knows no voters and cannot form a quorum. */
	out->need = all ? all / 2 + 1 - (all - out->n) : 1;
}

static void peer_encode(struct tally_buf *out, const uint8_t *hashes,
    uint32_t n, struct tally_bytes data)
{
	tally_buf_init(out, TRANSPORT_MESSAGE_MAX);
	msg_chunks_encode(
	    &(struct msg_chunks){.n = n, .hashes = hashes, .data = data}, out);
}

/* Return true if g may send a patch. Each holds its whole chunk until the last
 * member replies, and no send queue limits that while a member is stalled. */
static bool group_reserve_patch(struct blob_group *g)
{
	struct blob *b = g->blob;

	pthread_mutex_lock(&b->lock);
	g->is_patch = b->patches < PATCHES_MAX;
	b->patches += g->is_patch;
	pthread_mutex_unlock(&b->lock);
	return g->is_patch;
}

/* Send the voters the edit that yields the chunk in g->whole. */
static void send_patch(struct blob_group *g, const struct blob_voters *v,
    const struct chunk_edit *e, const uint8_t hash[BLOB_HASH_LEN])
{
	uint8_t hashes[2 * BLOB_HASH_LEN];
	struct tally_buf body;

	memcpy(hashes, hash, BLOB_HASH_LEN);
	memcpy(hashes + BLOB_HASH_LEN, e->base, BLOB_HASH_LEN);
	peer_encode(&body, hashes, 2, tally_bytes(NULL, 0));
	tally_buf_le32(&body, e->len);
	tally_buf_put(&body, e->extents.p, e->extents.len);
	for (unsigned i = 0; !body.err && i < v->n; i++)
		group_call(g, v->ids[i], MSG_BLOB_PATCH, tally_buf_bytes(&body),
		    BLOB_TRANSFER_MS);
	tally_buf_fini(&body);
}

/* Send a chunk to the standbys that are about to become voters. */
static void send_to_candidates(struct blob_group *g, struct tally_bytes body)
{
	struct peer_info m[MSG_MEMBERS_MAX];
	size_t n = cluster_members(g->blob->opts.cluster, m);

	for (size_t i = 0; i < n; i++)
		if (m[i].is_candidate && m[i].role == MSG_ROLE_STANDBY)
			group_call(
			    g, m[i].id, MSG_BLOB_PUT, body, BLOB_TRANSFER_MS);
}

/* A candidate could never catch up with uploads that outrun its link, so large
 * ones wait for it, for a bounded time. edit yields data, or is NULL. */
static int replicate(struct blob *b, struct tally_bytes data,
    const uint8_t hash[BLOB_HASH_LEN], const struct chunk_edit *edit)
{
	struct blob_group *g, *candidates;
	struct blob_voters v;
	struct tally_buf body;
	int err = blob_check_directory(b);

	if (err)
		return err;
	g = group_new(b);
	if (edit && !group_reserve_patch(g))
		edit = NULL;
	candidates = group_new(b);
	peer_voters(b, &v);
	if (b->opts.cluster && (v.n || v.has_standby)) {
		peer_encode(&body, hash, 1, data);
		for (unsigned i = 0; !body.err && !edit && i < v.n; i++)
			group_call(g, v.ids[i], MSG_BLOB_PUT,
			    tally_buf_bytes(&body), BLOB_TRANSFER_MS);
		if (!body.err && v.has_standby)
			send_to_candidates(candidates, tally_buf_bytes(&body));
		if (!body.err && edit) {
			g->whole = body;
			send_patch(g, &v, edit, hash);
		} else {
			tally_buf_fini(&body);
		}
	}
	err = blob_put_local(b, hash, data); /* in parallel */
	if (!err && !group_wait(g, v.need, BLOB_TRANSFER_MS))
		err = group_err(g);
	if (!err && data.len == BLOB_CHUNK)
		(void)group_wait(candidates, candidates->n, CANDIDATE_WAIT_MS);
	group_free(candidates);
	group_free(g);
	return err;
}

int blob_put(
    struct blob *b, struct tally_bytes data, uint8_t out_hash[BLOB_HASH_LEN])
{
	chunk_hash(data, out_hash);
	return b->offload ? offload_put(b->offload, out_hash, data, false)
			  : replicate(b, data, out_hash, NULL);
}

int blob_put_deferred(
    struct blob *b, struct tally_bytes data, uint8_t out_hash[BLOB_HASH_LEN])
{
	chunk_hash(data, out_hash);
	return b->offload ? offload_put(b->offload, out_hash, data, true)
			  : replicate(b, data, out_hash, NULL);
}

int blob_edit(struct blob *b, const struct chunk_edit *e, uint8_t *buf,
    uint8_t out_hash[BLOB_HASH_LEN])
{
	uint32_t base_len;
	int err = blob_get(b, e->base, buf, &base_len);

	if (!err)
		editor_apply(b->editor, e, buf, base_len, out_hash);
	return err;
}

int blob_put_edited(struct blob *b, const struct chunk_edit *e,
    const uint8_t *buf, const uint8_t hash[BLOB_HASH_LEN])
{
	const struct tally_bytes data = tally_bytes(buf, e->len);

	return b->offload ? offload_put(b->offload, hash, data, false)
			  : replicate(b, data, hash, e);
}

/* --- fetching chunks */

/* Call one member synchronously and append its reply to out. */
static int peer_call_one(struct blob *b, uint64_t id, enum msg_type type,
    const struct tally_buf *body, struct tally_buf *out)
{
	struct blob_group *g = group_new(b);
	int err = body->err;

	if (!err) {
		group_call(
		    g, id, type, tally_buf_bytes(body), BLOB_TRANSFER_MS);
		(void)group_wait(g, 1, BLOB_TRANSFER_MS);
		pthread_mutex_lock(&b->lock);
		err = g->calls[0].err;
		if (!err)
			tally_buf_put(
			    out, g->calls[0].reply.p, g->calls[0].reply.len);
		pthread_mutex_unlock(&b->lock);
	}
	group_free(g);
	return err ? err : out->err;
}

static int fetch_from(struct blob *b, uint64_t id,
    const uint8_t hash[BLOB_HASH_LEN], struct tally_buf *out)
{
	uint8_t is[BLOB_HASH_LEN];
	struct tally_buf body;
	int err;

	peer_encode(&body, hash, 1, tally_bytes(NULL, 0));
	tally_buf_reset(out);
	err = peer_call_one(b, id, MSG_BLOB_GET, &body, out);
	tally_buf_fini(&body);
	if (err)
		return err;
	chunk_hash(tally_buf_bytes(out), is);
	return out->len && out->len <= BLOB_CHUNK &&
		       memcmp(is, hash, sizeof(is)) == 0
		   ? 0
		   : TALLY_ECORRUPT;
}

/* Try each member, starting with the previous source. *out_lost is false if any
 * was unreachable. The caller holds b->fetching. */
static int fetch_any(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_buf *out, bool *out_lost)
{
	int err = TALLY_EAGAIN;
	struct peer_info m[MSG_MEMBERS_MAX];
	const size_t n = cluster_members(b->opts.cluster, m);
	size_t first = 0;

	*out_lost = true;
	for (size_t i = 0; i < n; i++)
		if (m[i].id == b->fetched_from)
			first = i;
	for (size_t i = 0; err && i < n && !blob_is_stopping(b); i++) {
		const struct peer_info *p = &m[(first + i) % n];

		if (p->is_self)
			continue;
		err = p->state == PEER_UNREACHABLE
			  ? TALLY_EAGAIN
			  : fetch_from(b, p->id, hash, out);
		if (!err)
			b->fetched_from = p->id;
		else if (err != TALLY_ENOTFOUND && err != TALLY_ECORRUPT)
			*out_lost = false;
	}
	return err;
}

/* The returning volume may hide a copy in its mount point, but not the one that
 * it was made from. */
static int put_fetched(
    struct blob *b, const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data)
{
	return blob_directory_use(&b->opts.directory) == BLOB_DIRECTORY_FOREIGN
		   ? TALLY_EIO
		   : blob_put_local(b, hash, data);
}

/* *out_put receives the result of storing the chunk locally. */
static int fetch_chunk(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len, int *out_put)
{
	struct tally_buf got;
	bool is_lost = false;
	int err;

	*out_put = 0;
	pthread_mutex_lock(&b->fetching);
	/* Another thread may have fetched it while this one waited. */
	err = chunk_touch(b->chunks, hash)
		  ? chunk_get(b->chunks, hash, buf, out_len)
		  : TALLY_ENOTFOUND;
	if (!err && !b->offload)
		tracker_mark(b->tracker, hash, TRACKER_STORED);
	if (err) {
		tally_buf_init(&got, TRANSPORT_MESSAGE_MAX);
		err = fetch_any(b, hash, &got, &is_lost);
		if (!err) {
			memcpy(buf, got.p, got.len);
			*out_len = (uint32_t)got.len;
			metrics_add(METRIC_BLOB_FETCHED, 1);
		}
		if (!err && !b->offload)
			*out_put = put_fetched(b, hash, tally_buf_bytes(&got));
		tally_buf_fini(&got);
	}
	pthread_mutex_unlock(&b->fetching);
	if (!err)
		return 0;
	return is_lost ? TALLY_ENOTFOUND : TALLY_EAGAIN;
}

int blob_fetch(struct blob *b, const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf,
    uint32_t *out_len)
{
	int put, err = fetch_chunk(b, hash, buf, out_len, &put);

	return err ? err : put;
}

/* Log a corrupt chunk; err is the result of its repair. */
static void log_corrupt_chunk(const uint8_t hash[BLOB_HASH_LEN], int err)
{
	char hex[BLOB_HEX_LEN + 1];

	blob_hex(hash, hex);
	metrics_add(METRIC_BLOB_CORRUPT, 1);
	metrics_add(METRIC_BLOB_REPAIRED, !err);
	if (err)
		tally_log(TALLY_LOG_ERROR,
		    "cannot repair a corrupt blob chunk from another member",
		    F_STR("hash", hex), F_ERR(err), F_END);
	else
		tally_log(TALLY_LOG_WARN,
		    "repaired a corrupt blob chunk from another member",
		    F_STR("hash", hex), F_END);
}

int blob_get_local(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len)
{
	return blob_get_local_range(b, hash, CHUNK_WHOLE, buf, out_len);
}

int blob_get_local_range(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    struct chunk_range range, uint8_t *buf, uint32_t *out_len)
{
	return b->offload
		   ? offload_get_local(b->offload, hash, range, buf, out_len)
		   : chunk_get_range(b->chunks, hash, range, buf, out_len);
}

int blob_get_whole(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len)
{
	int err = b->offload ? offload_get(b->offload, hash, buf, out_len)
			     : chunk_get_fast(b->chunks, hash, buf, out_len);
	const bool was_corrupt =
	    !b->offload && (err == TALLY_ECORRUPT || err == TALLY_EIO);
	int put;

	if (!err || err == TALLY_EAGAIN)
		return err;
	if (was_corrupt || b->offload)
		tracker_mark_bad(b->tracker, hash);
	/* The read succeeds even if the chunk cannot be stored. */
	err = fetch_chunk(b, hash, buf, out_len, &put);
	if (was_corrupt)
		log_corrupt_chunk(hash, err ? err : put);
	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

int blob_get(struct blob *b, const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf,
    uint32_t *out_len)
{
	int rebuilt, err = blob_get_local(b, hash, buf, out_len);

	if (!err || !(rebuilt = blob_rebuild(b, hash, buf, out_len)))
		return 0;
	err = blob_get_whole(b, hash, buf, out_len);
	return err && rebuilt == TALLY_EAGAIN ? rebuilt : err;
}

/* --- ensuring a quorum */

/* Send member id the chunks whose le32 positions are listed in missing. */
static int quorum_send(struct blob *b, const struct blob_list *l, uint64_t id,
    struct tally_bytes missing, uint8_t *buf)
{
	struct tally_reader r = tally_reader(missing.p, missing.len);
	struct tally_buf none = tally_buf(TRANSPORT_MESSAGE_MAX);
	struct tally_buf body;
	int err = 0;

	while (!err && r.left) {
		uint32_t i = rd_le32(&r), len = 0;
		const uint8_t *hash = l->hashes + (size_t)i * BLOB_HASH_LEN;

		if (r.bad || i >= l->n)
			err = TALLY_ECORRUPT;
		if (!err)
			err = chunk_get(b->chunks, hash, buf, &len);
		if (err)
			break;
		peer_encode(&body, hash, 1, tally_bytes(buf, len));
		err = peer_call_one(b, id, MSG_BLOB_PUT, &body, &none);
		tally_buf_fini(&body);
	}
	tally_buf_fini(&none);
	return err;
}

/* Send missing chunks to one member after another until need have them all. */
static int quorum_complete(struct blob *b, const struct blob_list *l,
    struct blob_group *g, unsigned need, uint8_t *buf)
{
	unsigned acks = g->acks;
	int err = TALLY_ENOQUORUM;

	for (unsigned i = 0; acks < need && i < g->n; i++) {
		struct tally_bytes missing = {NULL, 0};
		int sent;

		pthread_mutex_lock(&b->lock);
		if (!g->calls[i].err)
			missing = tally_buf_bytes(&g->calls[i].reply);
		pthread_mutex_unlock(&b->lock);
		if (missing.len == 0)
			continue;
		sent = quorum_send(b, l, g->calls[i].id, missing, buf);
		acks += sent == 0;
		if (sent == TALLY_EFULL)
			err = sent;
	}
	return acks >= need ? 0 : err;
}

static int quorum_fetch_local(
    struct blob *b, const struct blob_list *l, uint8_t *buf)
{
	int err = 0;

	for (uint32_t i = 0; !err && i < l->n; i++) {
		const uint8_t *hash = l->hashes + (size_t)i * BLOB_HASH_LEN;
		uint32_t len;

		if (tracker_has(b->tracker, hash))
			continue;
		err = blob_rebuild(b, hash, buf, &len) == 0
			  ? blob_put_local(b, hash, tally_bytes(buf, len))
			  : blob_fetch(b, hash, buf, &len);
	}
	return err;
}

int blob_ensure_quorum(struct blob *b, const struct blob_list *l)
{
	struct blob_group *g;
	struct blob_voters v;
	struct tally_buf body;
	uint8_t *buf;
	int err;

	if (l->n == 0)
		return 0;
	if (b->offload)
		return offload_ensure(b->offload, l->hashes, l->n);
	buf = tally_try_alloc(BLOB_CHUNK);
	if (!buf)
		return TALLY_ENOMEM;
	err = blob_check_directory(b);
	if (!err)
		err = quorum_fetch_local(b, l, buf);
	peer_voters(b, &v);
	if (!err && v.need) {
		g = group_new(b);
		peer_encode(&body, l->hashes, l->n, tally_bytes(NULL, 0));
		for (unsigned i = 0; !body.err && i < v.n; i++)
			group_call(g, v.ids[i], MSG_BLOB_HAVE,
			    tally_buf_bytes(&body), BLOB_QUERY_MS);
		tally_buf_fini(&body);
		if (!group_wait(g, v.need, BLOB_QUERY_MS))
			err = quorum_complete(b, l, g, v.need, buf);
		group_free(g);
	}
	free(buf);
	/* TALLY_ENOTFOUND would suggest that the blob does not exist. */
	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

static int check_length(struct blob *b, const uint8_t *hash, uint32_t expected)
{
	uint32_t len = 0;
	uint8_t *buf;
	int err;

	if (chunk_length(b->chunks, hash) == expected)
		return 0;
	/* The file may be absent or corrupt, so the contents decide. */
	buf = tally_try_alloc(BLOB_CHUNK);
	if (!buf)
		return TALLY_ENOMEM;
	err = blob_get(b, hash, buf, &len);
	free(buf);
	if (err)
		return err;
	return len == expected ? 0 : TALLY_EINVAL;
}

int blob_check_lengths(struct blob *b, const struct blob_list *l)
{
	const uint32_t first = b->offload && l->n ? l->n - 1 : 0;
	int err = 0;

	for (uint32_t i = first; !err && i < l->n; i++)
		err = check_length(b, l->hashes + (size_t)i * BLOB_HASH_LEN,
		    blob_chunk_len(l->size, i));
	return err;
}

/* --- locating chunks */

/* Return the members that are worth waiting for. */
static coverage_set locate_reachable(
    struct blob *b, const uint64_t *ids, size_t nids)
{
	struct peer_info m[MSG_MEMBERS_MAX];
	size_t n = cluster_members(b->opts.cluster, m);
	coverage_set set = 0;

	for (size_t i = 0; i < nids; i++) {
		bool is_reachable = ids[i] == b->opts.id;

		for (size_t k = 0; k < n; k++)
			is_reachable |= m[k].id == ids[i] &&
					m[k].state != PEER_UNREACHABLE &&
					m[k].state != PEER_STALLED;
		set |= (coverage_set)is_reachable << i;
	}
	return set;
}

/* Enter a member's response, the le32 positions of those of n chunks that it
 * lacks. Returns false if it is malformed. */
static bool locate_enter(coverage_set *holders, uint32_t n, coverage_set member,
    const struct tally_buf *missing)
{
	struct tally_reader r = tally_reader(missing->p, missing->len);

	for (uint32_t i = 0; i < n; i++)
		holders[i] |= member;
	while (r.left) {
		const uint32_t i = rd_le32(&r);

		if (r.bad || i >= n)
			return false;
		holders[i] &= ~member;
	}
	return true;
}

/* Ask the members in set about n chunks, and return those that responded. */
static coverage_set locate_batch(struct blob *b, const uint64_t *ids,
    coverage_set set, const uint8_t *hashes, uint32_t n, coverage_set *holders)
{
	struct blob_group *g = group_new(b);
	coverage_set asked[MSG_MEMBERS_MAX], self = 0, responded = 0;
	struct tally_buf missing = tally_buf(TRANSPORT_MESSAGE_MAX);
	struct tally_buf body;
	unsigned timeout_ms;

	peer_encode(&body, hashes, n, tally_bytes(NULL, 0));
	g->is_small = body.len <= TRANSPORT_SMALL_MAX;
	timeout_ms =
	    g->is_small && !b->offload ? BLOB_QUERY_MS : BLOB_TRANSFER_MS;
	for (unsigned i = 0; !body.err && i < MSG_MEMBERS_MAX; i++) {
		const coverage_set member = set & (coverage_set)1 << i;

		if (member && ids[i] == b->opts.id) {
			self = member;
		} else if (member) {
			asked[g->n] = member;
			group_call(g, ids[i], MSG_BLOB_HAVE,
			    tally_buf_bytes(&body), timeout_ms);
		}
	}
	tally_buf_fini(&body);
	if (self && blob_missing(b, hashes, n, &missing) == 0 &&
	    locate_enter(holders, n, self, &missing))
		responded = self;
	tally_buf_fini(&missing);
	(void)group_wait(g, g->n, timeout_ms);
	pthread_mutex_lock(&b->lock);
	for (unsigned i = 0; i < g->n; i++)
		if (!g->calls[i].err &&
		    locate_enter(holders, n, asked[i], &g->calls[i].reply))
			responded |= asked[i];
	pthread_mutex_unlock(&b->lock);
	group_free(g);
	return responded;
}

struct blob_placement blob_locate(struct blob *b, const uint64_t *ids,
    size_t nids, const uint8_t *hashes, size_t n)
{
	struct blob_placement p = {.asked = locate_reachable(b, ids, nids),
	    .holders = tally_alloc((n + 1) * sizeof(*p.holders))};

	memset(p.holders, 0, n * sizeof(*p.holders));
	p.responded = p.asked;
	for (size_t i = 0; i < n; i += BLOB_CHUNKS_MAX)
		p.responded = locate_batch(b, ids, p.responded,
		    hashes + i * BLOB_HASH_LEN,
		    (uint32_t)MIN(n - i, BLOB_CHUNKS_MAX), p.holders + i);
	return p;
}

/* --- collecting garbage in the bucket */

bool blob_owns_bucket(struct blob *b)
{
	struct peer_info m[MSG_MEMBERS_MAX];
	bool is_leader = false;
	size_t n;

	if (!b->offload || !b->opts.cluster)
		return b->offload != NULL;
	n = cluster_members(b->opts.cluster, m);
	for (size_t i = 0; i < n; i++)
		is_leader |= m[i].is_self && m[i].is_leader;
	return is_leader;
}

/* Return a member that is not known to be idle, or 0. */
static uint64_t find_busy_member(struct blob *b, uint64_t revision)
{
	struct node_member m[MSG_MEMBERS_MAX];
	size_t n = node_members(b->opts.node, m, MSG_MEMBERS_MAX);
	uint64_t busy = blob_is_idle(b, revision) ? 0 : b->opts.id;
	struct blob_group *g = group_new(b);
	uint8_t data[sizeof(revision)];

	put_le64(data, revision);
	for (size_t i = 0; !busy && b->opts.transport && i < n; i++)
		if (m[i].id != b->opts.id)
			group_call(g, m[i].id, MSG_BLOB_IDLE,
			    tally_bytes(data, sizeof(data)), BLOB_QUERY_MS);
	(void)group_wait(g, g->n, BLOB_QUERY_MS);
	pthread_mutex_lock(&b->lock);
	for (unsigned i = 0; i < g->n; i++)
		if (g->calls[i].err)
			busy = g->calls[i].id;
	pthread_mutex_unlock(&b->lock);
	group_free(g);
	return busy;
}

bool blob_members_are_idle(struct blob *b)
{
	const tally_msec until_ms = tally_clock_mono_ms() + PEER_LAG_MS;
	struct store_txn *t;
	uint64_t revision, busy;

	if (store_begin_read(b->opts.store, &t))
		return false;
	revision = store_state(t)->revision;
	store_abort(t);
	while ((busy = find_busy_member(b, revision)) &&
	       tally_clock_mono_ms() < until_ms && !blob_is_stopping(b))
		(void)poll(NULL, 0, CLUSTER_STATUS_MS);
	if (busy)
		tally_log(TALLY_LOG_INFO,
		    "deletion from the bucket postponed: "
		    "a member is unreachable, lags, or reads chunks for a backup or the archive",
		    F_U64("member", busy), F_END);
	return !busy;
}

/* --- read barrier */

static void on_index(int err, uint64_t index, void *arg)
{
	struct blob_call *a = arg;

	pthread_mutex_lock(&a->group->blob->lock);
	a->group->index = index;
	pthread_mutex_unlock(&a->group->blob->lock);
	on_reply(err, tally_bytes(NULL, 0), a);
}

static int catch_up_index(struct blob *b, uint64_t *out)
{
	struct blob_group *g = group_new(b);
	int err = 0;

	g->n = 1;
	g->refs++;
	g->pending = 1;
	g->calls[0].group = g;
	cluster_read_index(b->opts.cluster, on_index, &g->calls[0]);
	if (!group_wait(g, 1, PEER_WAIT_MS))
		err = TALLY_EAGAIN;
	*out = g->index;
	group_free(g);
	return err;
}

int blob_wait_visible(struct blob *b, uint64_t index)
{
	const tally_msec until_ms = tally_clock_mono_ms() + PEER_WAIT_MS;
	long pause_ns = VISIBLE_POLL_NS;

	apply_want(b->opts.apply, index);
	while (apply_visible(b->opts.apply) < index) {
		if (blob_is_stopping(b) || tally_clock_mono_ms() > until_ms)
			return TALLY_EAGAIN;
		(void)nanosleep(&(struct timespec){.tv_nsec = pause_ns}, NULL);
		pause_ns =
		    MIN(pause_ns + pause_ns / 2, PEER_POLL_MS * NS_PER_MS);
	}
	return 0;
}

int blob_catch_up(struct blob *b)
{
	uint64_t index = apply_executed(b->opts.apply);
	int err = 0;

	if (b->opts.cluster)
		err = catch_up_index(b, &index);
	else if (!node_ready(b->opts.node))
		err = TALLY_EAGAIN;
	return err ? err : blob_wait_visible(b, index);
}
