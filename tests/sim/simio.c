// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "sim/simio.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "lib/run.h"

enum simop_kind {
	SIMOP_APPEND,
	SIMOP_TRUNCATE,
	SIMOP_PUT,
	SIMOP_GET,
	SIMOP_SENT
};

/* A pending asynchronous operation. */
struct simop {
	struct list node;
	enum simop_kind kind;
	raft_time due;
	struct raft_entry *entries; /* APPEND; a batch */
	unsigned n;
	raft_index index;               /* TRUNCATE */
	struct simio_snapshot snapshot; /* PUT */
	unsigned trailing;
	int status; /* SENT */
	union {
		struct raft_io_append *append;
		struct raft_io_snapshot_put *put;
		struct raft_io_snapshot_get *get;
		struct raft_io_send *send;
	} req;
	union {
		raft_io_append_cb append;
		raft_io_snapshot_put_cb put;
		raft_io_snapshot_get_cb get;
		raft_io_send_cb send;
	} cb;
};

struct simio_message {
	struct list node;
	unsigned from;
	unsigned to;
	unsigned stream;
	raft_time due;
	struct raft_message m;
};

enum { SIMIO_START_MS = 10000 };

/* Runs the callbacks of finished requests. raft_uv calls it on every iteration
 * of its loop. It is not public, but the static library has it. */
void LegacyFireCompletedRequests(struct raft *r);

static struct simio_server *simio_of(struct raft_io *io)
{
	return io->impl;
}

/* --- copies, in memory that libraft may free */

static void *simio_alloc(size_t len)
{
	void *p = raft_malloc(len ? len : 1);

	RUN_MUST(p);
	return p;
}

static void simio_copy_conf(
    const struct raft_configuration *src, struct raft_configuration *dst)
{
	raft_configuration_init(dst);
	for (unsigned i = 0; i < src->n; i++)
		RUN_MUST(
		    raft_configuration_add(dst, src->servers[i].id,
			src->servers[i].address, src->servers[i].role) == 0);
}

static size_t simio_padded(size_t len)
{
	return (len + 7) & ~(size_t)7;
}

/* Copy entries into a single batch, as libraft requires. */
static struct raft_entry *simio_copy_entries(
    const struct raft_entry *src, unsigned n)
{
	struct raft_entry *dst;
	size_t len = 0;
	uint8_t *batch;

	if (n == 0)
		return NULL;
	for (unsigned i = 0; i < n; i++)
		len += simio_padded(src[i].buf.len);
	batch = simio_alloc(len);
	dst = simio_alloc(n * sizeof(*dst));
	for (unsigned i = 0, at = 0; i < n; i++) {
		dst[i] = src[i];
		dst[i].batch = batch;
		dst[i].buf.base = batch + at;
		memcpy(batch + at, src[i].buf.base, src[i].buf.len);
		at += (unsigned)simio_padded(src[i].buf.len);
	}
	return dst;
}

static void simio_free_entries(struct raft_entry *entries)
{
	if (entries)
		raft_free(entries[0].batch);
	raft_free(entries);
}

static void simio_free_message(struct simio_message *m)
{
	if (m->m.type == RAFT_APPEND_ENTRIES)
		simio_free_entries(m->m.append_entries.entries);
	if (m->m.type == RAFT_INSTALL_SNAPSHOT) {
		raft_configuration_close(&m->m.install_snapshot.conf);
		raft_free(m->m.install_snapshot.data.base);
	}
	free(m);
}

static void simio_snapshot_free(struct simio_snapshot *s)
{
	if (s->index)
		raft_configuration_close(&s->conf);
	s->index = 0;
}

/* --- the disk */

static void disk_append(
    struct simio_disk *d, const struct raft_entry *entries, unsigned n)
{
	d->entries =
	    tally_realloc(d->entries, (d->n + n) * sizeof(*d->entries));
	for (unsigned i = 0; i < n; i++) {
		struct raft_entry *e = &d->entries[d->n++];

		*e = entries[i];
		e->buf.base = tally_memdup(e->buf.base, e->buf.len);
	}
}

static void disk_cut_tail(struct simio_disk *d, raft_index index)
{
	while (d->n && d->first + d->n > index)
		free(d->entries[--d->n].buf.base);
}

static void disk_cut_head(struct simio_disk *d, raft_index index)
{
	unsigned k = 0;

	while (k < d->n && d->first + k < index)
		free(d->entries[k++].buf.base);
	if (k)
		memmove(d->entries, d->entries + k,
		    (d->n - k) * sizeof(*d->entries));
	d->n -= k;
	d->first += k;
}

static void disk_put(
    struct simio_disk *d, struct simio_snapshot *s, unsigned trailing)
{
	RUN_MUST_MSG(s->index >= d->snapshot.index,
	    "snapshot %llu replaces snapshot %llu", s->index,
	    d->snapshot.index);
	simio_snapshot_free(&d->snapshot);
	d->snapshot = *s;
	s->index = 0;
	if (trailing == 0) { /* an installed snapshot replaces the log */
		disk_cut_tail(d, 0);
		d->first = d->snapshot.index + 1;
	} else if (d->snapshot.index > trailing) {
		disk_cut_head(d, d->snapshot.index - trailing + 1);
	}
}

static void simop_do(struct simio_server *s, struct simop *op)
{
	switch (op->kind) {
	case SIMOP_APPEND:
		disk_append(&s->disk, op->entries, op->n);
		break;
	case SIMOP_TRUNCATE:
		disk_cut_tail(&s->disk, op->index);
		break;
	case SIMOP_PUT:
		disk_put(&s->disk, &op->snapshot, op->trailing);
		break;
	case SIMOP_GET:
	case SIMOP_SENT:
		break;
	}
}

static struct raft_snapshot *simio_snapshot(const struct simio_snapshot *s)
{
	struct raft_snapshot *out = simio_alloc(sizeof(*out));

	*out = (struct raft_snapshot){.index = s->index,
	    .term = s->term,
	    .configuration_index = s->conf_index,
	    .bufs = simio_alloc(sizeof(struct raft_buffer)),
	    .n_bufs = 1};
	simio_copy_conf(&s->conf, &out->configuration);
	out->bufs[0].base = simio_alloc(s->len);
	out->bufs[0].len = s->len;
	memcpy(out->bufs[0].base, s->data, s->len);
	return out;
}

/* Invoke libraft's callback and free op. */
static void simop_end(struct simio_server *s, struct simop *op, int status)
{
	list_del(&op->node);
	switch (op->kind) {
	case SIMOP_APPEND:
		op->cb.append(op->req.append, status);
		break;
	case SIMOP_PUT:
		op->cb.put(op->req.put, status);
		break;
	case SIMOP_GET: /* see tests/fault/snapshot_load.sh for failures */
		op->cb.get(op->req.get, simio_snapshot(&s->disk.snapshot), 0);
		break;
	case SIMOP_SENT:
		op->cb.send(op->req.send, status ? status : op->status);
		break;
	case SIMOP_TRUNCATE:
		break;
	}
	simio_free_entries(op->entries);
	simio_snapshot_free(&op->snapshot);
	free(op);
}

static struct simop *simop_of(struct list *n)
{
	return list_of(n, struct simop, node);
}

static struct simop *simop_new(struct simio_server *s, enum simop_kind kind)
{
	struct simop *op = tally_new(struct simop);
	raft_time due = s->net->now;

	if (kind != SIMOP_SENT)
		due += gen_below(s->net->gen, 2 * s->disk_ms + 1);
	list_each(i, &s->ops) /* in order */
	    if (kind != SIMOP_SENT && simop_of(i)->kind != SIMOP_SENT &&
		simop_of(i)->due > due) due = simop_of(i)->due;
	op->kind = kind;
	op->due = due;
	list_add_tail(&s->ops, &op->node);
	return op;
}

/* Complete only a prefix of the pending writes. */
static void simio_freeze(struct simio_server *s)
{
	if (s->is_frozen)
		return;
	s->is_frozen = true;
	list_each(i, &s->ops)
	{
		struct simop *op = simop_of(i);

		if (op->kind == SIMOP_SENT)
			continue;
		if (gen_below(s->net->gen, 3) == 0) {
			if (op->kind == SIMOP_APPEND)
				disk_append(&s->disk, op->entries,
				    gen_below(s->net->gen, op->n + 1));
			break;
		}
		simop_do(s, op);
	}
}

/* Crash point before each write; returns false if the server has died. */
static bool simio_may_write(struct simio_server *s)
{
	if (s->freeze_in && --s->freeze_in == 0)
		simio_freeze(s);
	return !s->is_frozen;
}

/* --- raft_io */

static int io_init(struct raft_io *io, raft_id id, const char *address)
{
	(void)address;
	RUN_MUST(id == simio_of(io)->index + 1);
	return 0;
}

static raft_time io_time(struct raft_io *io)
{
	return simio_of(io)->net->now;
}

static int io_random(struct raft_io *io, int min, int max)
{
	return min +
	       (int)gen_below(simio_of(io)->net->gen, (uint32_t)(max - min));
}

static int io_start(struct raft_io *io, unsigned msecs, raft_io_tick_cb tick,
    raft_io_recv_cb recv)
{
	struct simio_server *s = simio_of(io);

	s->tick = tick;
	s->recv = recv;
	s->tick_ms = msecs;
	s->next_tick = s->net->now + gen_below(s->net->gen, msecs);
	return 0;
}

static int io_load(struct raft_io *io, raft_term *term, raft_id *vote,
    struct raft_snapshot **snapshot, raft_index *first,
    struct raft_entry *entries[], size_t *n)
{
	const struct simio_disk *d = &simio_of(io)->disk;

	*term = d->term;
	*vote = d->vote;
	*snapshot = d->snapshot.index ? simio_snapshot(&d->snapshot) : NULL;
	*first = d->first;
	*entries = simio_copy_entries(d->entries, d->n);
	*n = d->n;
	return 0;
}

static int io_bootstrap(
    struct raft_io *io, const struct raft_configuration *conf)
{
	struct simio_disk *d = &simio_of(io)->disk;
	struct raft_entry e = {.term = 1, .type = RAFT_CHANGE};

	RUN_MUST(raft_configuration_encode(conf, &e.buf) == 0);
	disk_append(d, &e, 1);
	raft_free(e.buf.base);
	d->term = 1;
	return 0;
}

static int io_set_term(struct raft_io *io, raft_term term)
{
	struct simio_server *s = simio_of(io);

	RUN_MUST(s->is_frozen || term >= s->disk.term);
	if (simio_may_write(s)) {
		s->disk.term = term;
		s->disk.vote = 0;
	}
	return 0;
}

static int io_set_vote(struct raft_io *io, raft_id id)
{
	struct simio_server *s = simio_of(io);

	if (!simio_may_write(s))
		return 0;
	/* One vote a term, also across crashes. */
	RUN_MUST(s->voted_term != s->disk.term || s->voted_for == id);
	s->voted_term = id ? s->disk.term : 0;
	s->voted_for = id;
	s->disk.vote = id;
	return 0;
}

static int io_append(struct raft_io *io, struct raft_io_append *req,
    const struct raft_entry entries[], unsigned n, raft_io_append_cb cb)
{
	struct simio_server *s = simio_of(io);
	struct simop *op = simop_new(s, SIMOP_APPEND);

	op->entries = simio_copy_entries(entries, n);
	op->n = n;
	op->req.append = req;
	op->cb.append = cb;
	(void)simio_may_write(s);
	return 0;
}

static int io_truncate(struct raft_io *io, raft_index index)
{
	struct simio_server *s = simio_of(io);

	simop_new(s, SIMOP_TRUNCATE)->index = index;
	(void)simio_may_write(s);
	return 0;
}

static int io_snapshot_put(struct raft_io *io, unsigned trailing,
    struct raft_io_snapshot_put *req, const struct raft_snapshot *snapshot,
    raft_io_snapshot_put_cb cb)
{
	struct simio_server *s = simio_of(io);
	struct simop *op = simop_new(s, SIMOP_PUT);

	RUN_MUST(
	    snapshot->n_bufs == 1 && snapshot->bufs[0].len <= SIMIO_DATA_MAX);
	op->snapshot.index = snapshot->index;
	op->snapshot.term = snapshot->term;
	op->snapshot.conf_index = snapshot->configuration_index;
	op->snapshot.len = snapshot->bufs[0].len;
	memcpy(op->snapshot.data, snapshot->bufs[0].base, op->snapshot.len);
	simio_copy_conf(&snapshot->configuration, &op->snapshot.conf);
	op->trailing = trailing;
	op->req.put = req;
	op->cb.put = cb;
	(void)simio_may_write(s);
	return 0;
}

static int io_snapshot_get(struct raft_io *io, struct raft_io_snapshot_get *req,
    raft_io_snapshot_get_cb cb)
{
	struct simop *op = simop_new(simio_of(io), SIMOP_GET);

	op->req.get = req;
	op->cb.get = cb;
	return 0;
}

static void simio_transmit(
    struct simio_server *s, const struct raft_message *message)
{
	struct simio_message *m = tally_new(struct simio_message);
	struct raft_install_snapshot *p = &m->m.install_snapshot;

	m->from = s->index;
	m->to = (unsigned)message->server_id - 1;
	m->stream = s->net->links[m->from][m->to].opened;
	m->due = s->net->now + 1 + gen_below(s->net->gen, 2 * s->net_ms + 1);
	/* In order, as in a stream. */
	list_each(i, &s->net->messages)
	{
		const struct simio_message *o =
		    list_of(i, struct simio_message, node);

		if (o->from == m->from && o->to == m->to &&
		    o->stream == m->stream && o->due > m->due)
			m->due = o->due;
	}
	m->m = *message;
	if (m->m.type == RAFT_APPEND_ENTRIES)
		m->m.append_entries.entries =
		    simio_copy_entries(message->append_entries.entries,
			message->append_entries.n_entries);
	if (m->m.type == RAFT_INSTALL_SNAPSHOT) {
		simio_copy_conf(&message->install_snapshot.conf, &p->conf);
		p->data.base = simio_alloc(p->data.len);
		memcpy(p->data.base, message->install_snapshot.data.base,
		    p->data.len);
	}
	list_add_tail(&s->net->messages, &m->node);
}

static int io_send(struct raft_io *io, struct raft_io_send *req,
    const struct raft_message *message, raft_io_send_cb cb)
{
	struct simio_server *s = simio_of(io);
	const bool is_lost = gen_below(s->net->gen, 100) < s->loss;
	/* Usually the sender does not notice,
	 * and otherwise at once or later. */
	const uint32_t how = is_lost ? gen_below(s->net->gen, 8) : UINT32_MAX;
	struct simop *op;

	if (how < 2)
		s->net->links[s->index][message->server_id - 1].opened++;
	if (how == 0)
		return RAFT_IOERR;
	op = simop_new(s, SIMOP_SENT);
	op->req.send = req;
	op->cb.send = cb;
	op->status = how == 1 ? RAFT_IOERR : 0;
	if (!s->is_frozen && !is_lost)
		simio_transmit(s, message);
	return 0;
}

static void io_close(struct raft_io *io, raft_io_close_cb cb)
{
	struct simio_server *s = simio_of(io);

	while (!list_empty(&s->ops))
		simop_end(s, simop_of(s->ops.next), RAFT_CANCELED);
	cb(io);
}

/* --- time passes */

static void simio_work(struct simio_server *s)
{
	raft_time now = s->net->now;
	bool again = true;

	while (again && simio_is_well(s->net, s->index)) {
		again = false;
		list_each(i, &s->ops)
		{
			if (simop_of(i)->due > now)
				continue;
			simop_do(s, simop_of(i));
			simop_end(s, simop_of(i), 0);
			again = true; /* the list may have changed */
			break;
		}
	}
	if (simio_is_well(s->net, s->index) && s->next_tick <= now) {
		s->next_tick = now + s->tick_ms;
		s->tick(s->io);
	}
}

static void simio_deliver(struct simio *s, struct simio_message *m)
{
	struct simio_server *to = &s->servers[m->to];
	struct simio_link *l = &s->links[m->from][m->to];

	list_del(&m->node);
	if (s->cut[m->from][m->to] || !simio_is_well(s, m->to)) {
		simio_free_message(m);
		return;
	}
	if (m->stream > l->accepted) {
		l->accepted = m->stream;
		memcpy(l->old_address, l->address, sizeof(l->address));
		s->on_stream(m->to, m->from, l->address);
	}
	m->m.server_id = m->from + 1;
	m->m.server_address =
	    m->stream == l->accepted ? l->address : l->old_address;
	to->recv(to->io, &m->m); /* takes ownership of the payload */
	free(m);
}

static struct simio_message *simio_due(struct simio *s)
{
	list_each(i, &s->messages)
	{
		struct simio_message *m =
		    list_of(i, struct simio_message, node);

		if (m->due <= s->now && s->servers[m->to].hang_until <= s->now)
			return m;
	}
	return NULL;
}

void simio_step(struct simio *s)
{
	unsigned first = gen_below(s->gen, SIMIO_SERVERS_MAX);

	s->now++;
	for (unsigned i = 0; i < SIMIO_SERVERS_MAX; i++)
		simio_work(&s->servers[(first + i) % SIMIO_SERVERS_MAX]);
	for (struct simio_message *m = simio_due(s); m; m = simio_due(s))
		simio_deliver(s, m);
	for (unsigned i = 0; i < SIMIO_SERVERS_MAX; i++)
		if (simio_is_well(s, i))
			LegacyFireCompletedRequests(s->servers[i].io->data);
}

bool simio_is_well(const struct simio *s, unsigned i)
{
	const struct simio_server *v = &s->servers[i];

	return v->is_up && !v->is_frozen && v->hang_until <= s->now;
}

void simio_up(struct simio *s, unsigned i)
{
	s->servers[i].is_up = true;
	for (unsigned j = 0; j < SIMIO_SERVERS_MAX; j++) {
		s->links[i][j].opened++;
		s->links[j][i] =
		    (struct simio_link){.opened = s->links[j][i].opened + 1,
			.address = "0",
			.old_address = "0"};
	}
}

void simio_crash(struct simio *s, unsigned i)
{
	struct simio_server *v = &s->servers[i];
	struct list kept;

	simio_freeze(v);
	list_init(&kept);
	for (struct list *n = list_pop(&s->messages); n;
	     n = list_pop(&s->messages)) {
		struct simio_message *m =
		    list_of(n, struct simio_message, node);

		if (m->to == i)
			simio_free_message(m);
		else
			list_add_tail(&kept, &m->node);
	}
	list_splice_tail(&s->messages, &kept);
	v->is_up = false;
	v->is_frozen = false;
	v->freeze_in = 0;
	v->hang_until = 0;
}

void simio_init(struct simio *s, struct gen *g)
{
	*s = (struct simio){.gen = g, .now = SIMIO_START_MS};
	list_init(&s->messages);
	for (unsigned i = 0; i < SIMIO_SERVERS_MAX; i++) {
		s->servers[i] = (struct simio_server){.net = s,
		    .index = i,
		    .disk.first = 1,
		    .disk_ms = 5,
		    .net_ms = 10};
		list_init(&s->servers[i].ops);
	}
}

void simio_attach(struct simio *s, unsigned i, struct raft_io *io)
{
	s->servers[i].io = io;
	*io = (struct raft_io){.version = 2,
	    .capacity = SIMIO_CAPACITY_KIB,
	    .impl = &s->servers[i],
	    .init = io_init,
	    .close = io_close,
	    .load = io_load,
	    .start = io_start,
	    .bootstrap = io_bootstrap,
	    .set_term = io_set_term,
	    .set_vote = io_set_vote,
	    .send = io_send,
	    .append = io_append,
	    .truncate = io_truncate,
	    .snapshot_put = io_snapshot_put,
	    .snapshot_get = io_snapshot_get,
	    .time = io_time,
	    .random = io_random};
}

void simio_fini(struct simio *s)
{
	while (!list_empty(&s->messages)) {
		struct simio_message *m =
		    list_of(s->messages.next, struct simio_message, node);

		list_del(&m->node);
		simio_free_message(m);
	}
	for (unsigned i = 0; i < SIMIO_SERVERS_MAX; i++) {
		struct simio_disk *d = &s->servers[i].disk;

		disk_cut_tail(d, 0);
		free(d->entries);
		simio_snapshot_free(&d->snapshot);
	}
}
