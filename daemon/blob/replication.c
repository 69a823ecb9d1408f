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
	unsigned acks;    /* successful replies with an empty body */
	unsigned lacking; /* replies of TALLY_ENOTFOUND */
	unsigned n;
	bool is_small;  /* need not queue behind the chunks in transit */
	uint64_t index; /* result of a ReadIndex request */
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
	g->lacking += a->err == TALLY_ENOTFOUND;
	(void)pthread_cond_broadcast(&b->replied);
	group_unref(g);
	pthread_mutex_unlock(&b->lock);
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
	    .cb = on_reply};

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

/* Send one member a MSG_BLOB_PUT or MSG_BLOB_PATCH, and wait for its reply. */
static int send_one(struct blob *b, uint64_t id, enum msg_type type,
    const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes bytes)
{
	struct tally_buf body, none = tally_buf(TRANSPORT_MESSAGE_MAX);
	int err;

	peer_encode(&body, hash, 1, bytes);
	err = peer_call_one(b, id, type, &body, &none);
	tally_buf_fini(&body);
	tally_buf_fini(&none);
	return err;
}

/* Send a patch file to one member, after its base if the member lacks it. */
static int send_patch(struct blob *b, uint64_t id,
    const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes patch)
{
	const uint8_t *base = patch.p;
	uint32_t len;
	uint8_t *buf;
	int err = send_one(b, id, MSG_BLOB_PATCH, hash, patch);

	if (err != TALLY_ENOTFOUND)
		return err;
	buf = tally_try_alloc(BLOB_CHUNK);
	err = buf ? chunk_get_fast(b->chunks, base, buf, &len) : TALLY_ENOMEM;
	if (!err)
		err =
		    send_one(b, id, MSG_BLOB_PUT, base, tally_bytes(buf, len));
	free(buf);
	return err ? err : send_one(b, id, MSG_BLOB_PATCH, hash, patch);
}

/* Wait until g has need acknowledgements, or a member that lacks the base of
 * the patch could make up for a missing one. Returns its call, or NULL. */
static struct blob_call *group_wait_for_lacking(
    struct blob_group *g, unsigned need, tally_msec until_ms)
{
	struct blob *b = g->blob;
	struct blob_call *found = NULL;

	pthread_mutex_lock(&b->lock);
	while (g->acks + g->lacking < need && g->pending &&
	       peer_sleep(b, until_ms))
		;
	for (unsigned i = 0; g->acks < need && i < g->n; i++)
		if (g->calls[i].err == TALLY_ENOTFOUND)
			found = &g->calls[i];
	pthread_mutex_unlock(&b->lock);
	return found;
}

/* Wait until need of the members that g has called store the chunk. The others
 * fetch it, and any base, once a blob refers to it. */
static int wait_for_voters(struct blob_group *g, unsigned need,
    const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes patch)
{
	const tally_msec until_ms = tally_clock_mono_ms() + BLOB_TRANSFER_MS;
	struct blob *b = g->blob;
	struct blob_call *a;

	while ((a = group_wait_for_lacking(g, need, until_ms))) {
		const int err =
		    patch.len ? send_patch(b, a->id, hash, patch) : TALLY_EIO;

		pthread_mutex_lock(&b->lock);
		a->err = err == TALLY_ENOTFOUND ? TALLY_EIO : err;
		g->lacking--;
		g->acks += !err;
		pthread_mutex_unlock(&b->lock);
	}
	return group_wait(g, need, 0) ? 0 : group_err(g);
}

/* Send a patch to the standbys, and a whole chunk to those that are about to
 * become voters. */
static void send_to_standbys(
    struct blob_group *g, enum msg_type type, struct tally_bytes body)
{
	struct peer_info m[MSG_MEMBERS_MAX];
	size_t n = cluster_members(g->blob->opts.cluster, m);

	for (size_t i = 0; i < n; i++)
		if (m[i].role == MSG_ROLE_STANDBY && !m[i].is_self &&
		    (m[i].is_candidate || type == MSG_BLOB_PATCH))
			group_call(g, m[i].id, type, body, BLOB_TRANSFER_MS);
}

/* A candidate could never catch up with uploads that outrun its link, so large
 * ones wait for it, for a bounded time. patch yields data, or is empty. */
static int replicate(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, struct tally_bytes patch)
{
	const enum msg_type type = patch.len ? MSG_BLOB_PATCH : MSG_BLOB_PUT;
	struct blob_group *g, *standbys;
	struct blob_voters v;
	struct tally_buf body;
	int err = blob_check_directory(b);

	if (err)
		return err;
	g = group_new(b);
	standbys = group_new(b);
	peer_voters(b, &v);
	if (b->opts.cluster && (v.n || v.has_standby)) {
		peer_encode(&body, hash, 1, patch.len ? patch : data);
		for (unsigned i = 0; !body.err && i < v.n; i++)
			group_call(g, v.ids[i], type, tally_buf_bytes(&body),
			    BLOB_TRANSFER_MS);
		if (!body.err && v.has_standby)
			send_to_standbys(
			    standbys, type, tally_buf_bytes(&body));
		tally_buf_fini(&body);
	}
	err = blob_put_local(b, hash, data, patch); /* in parallel */
	if (err == TALLY_ENOTFOUND) /* the base has just been collected */
		err = TALLY_EAGAIN;
	if (!err)
		err = wait_for_voters(g, v.need, hash, patch);
	if (!err && data.len == BLOB_CHUNK && !patch.len)
		(void)group_wait(standbys, standbys->n, CANDIDATE_WAIT_MS);
	group_free(standbys);
	group_free(g);
	return err;
}

int blob_put(
    struct blob *b, struct tally_bytes data, uint8_t out_hash[BLOB_HASH_LEN])
{
	chunk_hash(data, out_hash);
	return b->offload ? offload_put(b->offload, out_hash, data, false)
			  : replicate(b, out_hash, data, BLOB_NO_PATCH);
}

int blob_put_deferred(
    struct blob *b, struct tally_bytes data, uint8_t out_hash[BLOB_HASH_LEN])
{
	chunk_hash(data, out_hash);
	return b->offload ? offload_put(b->offload, out_hash, data, true)
			  : replicate(b, out_hash, data, BLOB_NO_PATCH);
}

int blob_edit(struct blob *b, const struct chunk_edit *e,
    const struct chunk_base *patch_base, uint8_t *buf,
    uint8_t out_hash[BLOB_HASH_LEN], struct tally_buf *out_patch)
{
	uint32_t base_len;
	int err = blob_get(b, e->base, buf, &base_len);

	if (!err)
		editor_apply(b->editor, e, buf, base_len, out_hash);
	if (!err && !b->offload)
		chunk_make_patch(b->chunks, out_hash, tally_bytes(buf, e->len),
		    e->base, patch_base, out_patch);
	return err;
}

int blob_put_edited(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, struct tally_bytes patch)
{
	return b->offload ? offload_put(b->offload, hash, data, false)
			  : replicate(b, hash, data, patch);
}

/* --- fetching chunks */

/* A chunk that is being fetched. */
struct fetch {
	const uint8_t *hash;
	uint8_t *buf; /* BLOB_CHUNK bytes */
	uint32_t len;
	int put; /* the result of storing it locally */
};

/* The returning volume may hide a copy in its mount point, but not the one that
 * it was made from. */
static int put_fetched(
    struct blob *b, const struct fetch *f, struct tally_bytes patch)
{
	if (b->offload)
		return 0;
	return blob_directory_use(&b->opts.directory) == BLOB_DIRECTORY_FOREIGN
		   ? TALLY_EIO
		   : blob_put_local(
			 b, f->hash, tally_bytes(f->buf, f->len), patch);
}

/* Get a chunk from member id. If that has it whole, it is copied to f->buf and
 * out_patch stays empty. */
static int fetch_file(
    struct blob *b, uint64_t id, struct fetch *f, struct tally_buf *out_patch)
{
	struct tally_buf body;
	int err;

	peer_encode(&body, f->hash, 1, tally_bytes(NULL, 0));
	err = peer_call_one(b, id, MSG_BLOB_GET, &body, out_patch);
	tally_buf_fini(&body);
	if (err)
		return err;
	if (out_patch->len < 2 || --out_patch->len > BLOB_CHUNK)
		return TALLY_ECORRUPT;
	if (out_patch->p[out_patch->len])
		return 0;
	f->len = (uint32_t)out_patch->len;
	memcpy(f->buf, out_patch->p, f->len);
	tally_buf_reset(out_patch);
	return chunk_has_hash(tally_bytes(f->buf, f->len), f->hash)
		   ? 0
		   : TALLY_ECORRUPT;
}

/* Build f from a patch file of member id, and have its base stored whole. */
static int fetch_patched(
    struct blob *b, uint64_t id, struct fetch *f, struct tally_bytes file)
{
	struct tally_buf other = tally_buf(TRANSPORT_MESSAGE_MAX);
	struct fetch base = {.buf = f->buf};
	struct patch_file p;
	int err = patch_file_decode(file, &p);

	base.hash = p.edit.base;
	if (!err && blob_get_local(b, base.hash, base.buf, &base.len))
		err = fetch_file(b, id, &base, &other);
	if (!err && other.len)
		err = TALLY_ECORRUPT;
	if (!err) {
		f->put = put_fetched(b, &base, BLOB_NO_PATCH);
		f->len = p.edit.len;
		chunk_edit_apply(&p.edit, f->buf, base.len);
		if (!chunk_has_hash(tally_bytes(f->buf, f->len), f->hash))
			err = TALLY_ECORRUPT;
	}
	tally_buf_fini(&other);
	patch_file_fini(&p);
	return err;
}

/* Fetch a chunk from member id, and store it in the same form. */
static int fetch_from(struct blob *b, uint64_t id, struct fetch *f)
{
	struct tally_buf patch = tally_buf(TRANSPORT_MESSAGE_MAX);
	int err = fetch_file(b, id, f, &patch);

	f->put = 0;
	if (!err && patch.len)
		err = fetch_patched(b, id, f, tally_buf_bytes(&patch));
	if (!err && !f->put)
		f->put = put_fetched(b, f, tally_buf_bytes(&patch));
	tally_buf_fini(&patch);
	return err;
}

/* Try each member, starting with the previous source. Fails with TALLY_EAGAIN
 * if any was unreachable, and otherwise with TALLY_ENOTFOUND. The caller holds
 * b->fetching. */
static int fetch_any(struct blob *b, struct fetch *f)
{
	int err = TALLY_EAGAIN;
	struct peer_info m[MSG_MEMBERS_MAX];
	const size_t n = cluster_members(b->opts.cluster, m);
	bool is_lost = true;
	size_t first = 0;

	for (size_t i = 0; i < n; i++)
		if (m[i].id == b->fetched_from)
			first = i;
	for (size_t i = 0; err && i < n && !blob_is_stopping(b); i++) {
		const struct peer_info *p = &m[(first + i) % n];

		if (p->is_self)
			continue;
		err = p->state == PEER_UNREACHABLE ? TALLY_EAGAIN
						   : fetch_from(b, p->id, f);
		if (!err)
			b->fetched_from = p->id;
		else if (err != TALLY_ENOTFOUND && err != TALLY_ECORRUPT)
			is_lost = false;
	}
	if (!err)
		return 0;
	return is_lost ? TALLY_ENOTFOUND : TALLY_EAGAIN;
}

/* *out_put receives the result of storing the chunk locally. */
static int fetch_chunk(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len, int *out_put)
{
	struct fetch f = {.hash = hash, .buf = buf};
	int err;

	pthread_mutex_lock(&b->fetching);
	/* Another thread may have fetched it while this one waited. */
	err = chunk_touch(b->chunks, hash)
		  ? chunk_get(b->chunks, hash, buf, &f.len)
		  : TALLY_ENOTFOUND;
	if (!err && !b->offload)
		tracker_mark(b->tracker, hash, TRACKER_STORED);
	if (err && !(err = fetch_any(b, &f)))
		metrics_add(METRIC_BLOB_FETCHED, 1);
	pthread_mutex_unlock(&b->fetching);
	*out_len = f.len;
	*out_put = f.put;
	return err;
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
	struct tally_buf patch = tally_buf(PATCH_FILE_MAX);
	int err = 0;

	while (!err && r.left) {
		uint32_t i = rd_le32(&r), len = 0;
		const uint8_t *hash = l->hashes + (size_t)i * BLOB_HASH_LEN;

		tally_buf_reset(&patch);
		if (r.bad || i >= l->n)
			err = TALLY_ECORRUPT;
		if (!err)
			err =
			    chunk_get_patch(b->chunks, hash, buf, &len, &patch);
		if (!err && patch.len)
			err = send_patch(b, id, hash, tally_buf_bytes(&patch));
		else if (!err)
			err = send_one(
			    b, id, MSG_BLOB_PUT, hash, tally_bytes(buf, len));
	}
	tally_buf_fini(&patch);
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
    struct blob *b, const struct blob_list *l, bool may_rebuild, uint8_t *buf)
{
	int err = 0;

	for (uint32_t i = 0; !err && i < l->n; i++) {
		const uint8_t *hash = l->hashes + (size_t)i * BLOB_HASH_LEN;
		uint32_t len;

		if (tracker_has(b->tracker, hash))
			continue;
		err = may_rebuild && blob_rebuild(b, hash, buf, &len) == 0
			  ? blob_put_local(
				b, hash, tally_bytes(buf, len), BLOB_NO_PATCH)
			  : blob_fetch(b, hash, buf, &len);
	}
	return err;
}

static int ensure_quorum(
    struct blob *b, const struct blob_list *l, bool may_rebuild)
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
		err = quorum_fetch_local(b, l, may_rebuild, buf);
	if (err) /* the tenant's index has renewed them all */
		blob_touch(b, l);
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

int blob_ensure_quorum(struct blob *b, const struct blob_list *l)
{
	return ensure_quorum(b, l, false);
}

int blob_ensure_rebuilt(struct blob *b, const struct blob_list *l)
{
	return ensure_quorum(b, l, true);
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
