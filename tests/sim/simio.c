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
	raft_time due;
	struct raft_message m;
};

static struct simio *the_net; /* raft_io's impl belongs to the fixture */

static struct simio_server *simio_of(struct raft_io *io)
{
	for (unsigned i = 0; i < the_net->n; i++)
		if (the_net->servers[i].io == io)
			return &the_net->servers[i];
	ck_abort_msg("unknown server");
}

static raft_time simio_now(const struct simio *s)
{
	return raft_fixture_time(s->fixture);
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
		s->loaded = s->disk.snapshot.term;
		op->cb.get(op->req.get, simio_snapshot(&s->disk.snapshot), 0);
		break;
	case SIMOP_SENT:
		op->cb.send(op->req.send, status);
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
	raft_time due = simio_now(s->net);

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

static int io_start(struct raft_io *io, unsigned msecs, raft_io_tick_cb tick,
    raft_io_recv_cb recv)
{
	struct simio_server *s = simio_of(io);

	s->tick = tick;
	s->recv = recv;
	s->next_tick = simio_now(s->net) + gen_below(s->net->gen, msecs);
	return 0;
}

static bool conf_is_alone(const struct raft_configuration *c, raft_id id)
{
	bool votes = false;

	for (unsigned i = 0; i < c->n; i++) {
		if (c->servers[i].role != RAFT_VOTER)
			continue;
		if (c->servers[i].id != id)
			return false;
		votes = true;
	}
	return votes;
}

/* Return true if this is the only voter in its latest configuration. */
static bool disk_is_alone(const struct simio_disk *d, raft_id id)
{
	struct raft_configuration c;
	bool is_alone;

	for (unsigned i = d->n; i; i--) {
		if (d->entries[i - 1].type != RAFT_CHANGE)
			continue;
		RUN_MUST(
		    raft_configuration_decode(&d->entries[i - 1].buf, &c) == 0);
		is_alone = conf_is_alone(&c, id);
		raft_configuration_close(&c);
		return is_alone;
	}
	return d->snapshot.index && conf_is_alone(&d->snapshot.conf, id);
}

static int io_load(struct raft_io *io, raft_term *term, raft_id *vote,
    struct raft_snapshot **snapshot, raft_index *first,
    struct raft_entry *entries[], size_t *n)
{
	struct simio_server *s = simio_of(io);
	struct simio_disk *d = &s->disk;

	/* Mirrors the adapter: libraft 0.22.1 lets a sole voter lead its
	 * previous term again, although followers may hold entries of that term
	 * that it has lost. */
	if (disk_is_alone(d, s->index + 1)) {
		d->term++;
		d->vote = 0;
	}
	*term = d->term;
	*vote = d->vote;
	*snapshot = d->snapshot.index ? simio_snapshot(&d->snapshot) : NULL;
	*first = d->first;
	/* No batch, as the adapter does: libraft 0.22.1 frees one twice if two
	 * messages with parts of it outlive the log. */
	*entries = d->n ? simio_alloc(d->n * sizeof(**entries)) : NULL;
	for (unsigned i = 0; i < d->n; i++) {
		struct raft_entry *e = &(*entries)[i];

		*e = d->entries[i];
		e->batch = NULL;
		e->buf.base = simio_alloc(e->buf.len);
		memcpy(e->buf.base, d->entries[i].buf.base, e->buf.len);
	}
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
	m->due =
	    simio_now(s->net) + 1 + gen_below(s->net->gen, 2 * s->net_ms + 1);
	/* In order, as in a stream. */
	list_each(i, &s->net->messages)
	{
		const struct simio_message *o =
		    list_of(i, struct simio_message, node);

		if (o->from == m->from && o->to == m->to && o->due > m->due)
			m->due = o->due;
	}
	m->m = *message;
	if (m->m.type == RAFT_APPEND_ENTRIES)
		m->m.append_entries.entries =
		    simio_copy_entries(message->append_entries.entries,
			message->append_entries.n_entries);
	if (m->m.type == RAFT_INSTALL_SNAPSHOT) {
		/* Mirrors the adapter: if a newer snapshot was loaded than
		 * intended, libraft 0.22.1 sends the older one's term. */
		p->last_term = s->loaded;
		simio_copy_conf(&message->install_snapshot.conf, &p->conf);
		p->data.base = simio_alloc(p->data.len);
		memcpy(p->data.base, message->install_snapshot.data.base,
		    p->data.len);
	}
	/* Mirrors the adapter: a pre-vote rejection carries the real term. */
	if (m->m.type == RAFT_REQUEST_VOTE_RESULT &&
	    m->m.request_vote_result.pre_vote &&
	    !m->m.request_vote_result.vote_granted &&
	    m->m.request_vote_result.term < s->disk.term)
		m->m.request_vote_result.term = s->disk.term;
	list_add_tail(&s->net->messages, &m->node);
}

/* As the adapter does (workarounds_early). */
static bool simio_is_early(const struct raft *r, const struct raft_message *m)
{
	const struct raft_append_entries *a = &m->append_entries;
	const struct raft_configuration *c = &r->configuration;
	raft_index change = r->configuration_uncommitted_index;

	if (m->type != RAFT_APPEND_ENTRIES || !a->n_entries || !change ||
	    a->prev_log_index + a->n_entries < change)
		return false;
	for (unsigned i = 0; i < c->n; i++)
		if (c->servers[i].id == m->server_id)
			return c->servers[i].role != RAFT_VOTER;
	return true;
}

static int io_send(struct raft_io *io, struct raft_io_send *req,
    const struct raft_message *message, raft_io_send_cb cb)
{
	struct simio_server *s = simio_of(io);
	struct simop *op = simop_new(s, SIMOP_SENT);

	op->req.send = req;
	op->cb.send = cb;
	if (!s->is_frozen && s->is_up && !simio_is_early(io->data, message) &&
	    gen_below(s->net->gen, 100) >= s->loss)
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
	raft_time now = simio_now(s->net);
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
		s->next_tick +=
		    s->io->data
			? ((struct raft *)s->io->data)->heartbeat_timeout
			: 0;
		s->tick(s->io);
	}
	s->net->on_step(s->index);
}

/* Deliver entries [from, to) as a separate message. */
static void simio_recv_piece(struct simio_server *to,
    const struct raft_message *m, unsigned from, unsigned end)
{
	const struct raft_append_entries *a = &m->append_entries;
	struct raft_message piece = *m;
	struct raft_append_entries *b = &piece.append_entries;

	b->prev_log_index = a->prev_log_index + from;
	if (from)
		b->prev_log_term = a->entries[from - 1].term;
	b->n_entries = end - from;
	b->entries = simio_copy_entries(a->entries + from, b->n_entries);
	to->recv(to->io, &piece);
}

/* Mirrors two libraft 0.22.1 workarounds: it assigns a membership change the
 * index of the message's first entry, and it treats already compacted entries
 * from index 1 as new. */
static void simio_recv_entries(struct simio_server *to, struct raft_message *m)
{
	const struct raft_trail *t = &((struct raft *)to->io->data)->trail;
	struct raft_append_entries *a = &m->append_entries;
	unsigned from = 0;

	if (a->prev_log_index < t->offset) {
		if (a->prev_log_index + a->n_entries <= t->snapshot.index) {
			simio_free_entries(a->entries);
			a->entries = NULL;
			a->n_entries = 0;
			a->prev_log_index = t->snapshot.index;
			a->prev_log_term = t->snapshot.term;
		} else {
			from =
			    (unsigned)(t->snapshot.index - a->prev_log_index);
		}
	}
	for (unsigned i = from + 1; i < a->n_entries; i++) {
		if (a->entries[i].type != RAFT_CHANGE)
			continue;
		simio_recv_piece(to, m, from, i);
		from = i;
	}
	simio_recv_piece(to, m, from, a->n_entries);
	simio_free_entries(a->entries);
}

/* Mirrors the adapter: a node that has not learned of its promotion still votes
 * if it has no leader. */
static void simio_recv_vote(struct simio_server *to, struct raft_message *m)
{
	struct raft *r = to->io->data;
	const struct raft_configuration *c = &r->configuration;
	struct raft_server *own = NULL;
	int role;

	for (unsigned i = 0; i < c->n; i++)
		if (c->servers[i].id == r->id)
			own = &c->servers[i];
	role = own ? own->role : RAFT_VOTER;
	if (role != RAFT_VOTER) {
		own->role = RAFT_VOTER;
		m->request_vote.disrupt_leader |=
		    simio_now(to->net) - to->last_contact >=
		    r->election_timeout;
	}
	to->recv(to->io, m);
	if (role != RAFT_VOTER)
		own->role = role;
}

static void simio_deliver(struct simio *s, struct simio_message *m)
{
	struct simio_server *to = &s->servers[m->to];
	char address[8] = {(char)('1' + (int)m->from)};

	list_del(&m->node);
	m->m.server_id = m->from + 1;
	m->m.server_address = address;
	if (s->cut[m->from][m->to] || !simio_is_well(s, m->to) ||
	    (m->m.type == RAFT_INSTALL_SNAPSHOT &&
		!s->on_install(
		    m->to, m->from, m->m.install_snapshot.last_index))) {
		simio_free_message(m);
		return;
	}
	if (m->m.type == RAFT_APPEND_ENTRIES ||
	    m->m.type == RAFT_INSTALL_SNAPSHOT)
		to->last_contact = simio_now(s);
	if (m->m.type == RAFT_APPEND_ENTRIES)
		simio_recv_entries(to, &m->m);
	else if (m->m.type == RAFT_REQUEST_VOTE)
		simio_recv_vote(to, &m->m);
	else
		to->recv(to->io, &m->m); /* takes ownership of the payload */
	free(m);
	s->on_step(to->index);
}

static struct simio_message *simio_due(struct simio *s)
{
	list_each(i, &s->messages)
	{
		struct simio_message *m =
		    list_of(i, struct simio_message, node);

		if (m->due <= simio_now(s) &&
		    s->servers[m->to].hang_until <= simio_now(s))
			return m;
	}
	return NULL;
}

/* The fixture ticks its first server, which drives all of them. */
static void on_tick(struct raft_io *io)
{
	struct simio *s = the_net;
	unsigned first = gen_below(s->gen, s->n);

	if (io != s->servers[0].io)
		return;
	for (unsigned i = 0; i < s->n; i++)
		simio_work(&s->servers[(first + i) % s->n]);
	for (struct simio_message *m = simio_due(s); m; m = simio_due(s))
		simio_deliver(s, m);
}

static void on_recv(struct raft_io *io, struct raft_message *m)
{
	(void)io;
	(void)m;
	ck_abort_msg("the fixture's network is not used");
}

bool simio_is_well(const struct simio *s, unsigned i)
{
	const struct simio_server *v = &s->servers[i];

	return v->is_up && !v->is_frozen && v->hang_until <= simio_now(s);
}

void simio_up(struct simio *s, unsigned i)
{
	s->servers[i].is_up = true;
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

void simio_init(struct simio *s, struct raft_fixture *f, struct gen *g)
{
	*s = (struct simio){.fixture = f, .gen = g};
	list_init(&s->messages);
	the_net = s;
}

void simio_add(struct simio *s)
{
	struct simio_server *v = &s->servers[s->n];
	struct raft_io *io = raft_fixture_get(s->fixture, s->n)->io;

	*v = (struct simio_server){
	    .io = io, .net = s, .index = s->n, .disk_ms = 5, .net_ms = 10};
	v->disk.first = 1;
	list_init(&v->ops);
	memset(io->errmsg, 0, sizeof(io->errmsg)); /* the fixture does not */
	RUN_MUST(io->start(io, SIMIO_STEP_MS, on_tick, on_recv) == 0);
	io->start = io_start;
	io->load = io_load;
	io->bootstrap = io_bootstrap;
	io->set_term = io_set_term;
	io->set_vote = io_set_vote;
	io->append = io_append;
	io->truncate = io_truncate;
	io->snapshot_put = io_snapshot_put;
	io->snapshot_get = io_snapshot_get;
	io->send = io_send;
	io->close = io_close;
	s->n++;
}

void simio_fini(struct simio *s)
{
	while (!list_empty(&s->messages)) {
		struct simio_message *m =
		    list_of(s->messages.next, struct simio_message, node);

		list_del(&m->node);
		simio_free_message(m);
	}
	for (unsigned i = 0; i < s->n; i++) {
		struct simio_disk *d = &s->servers[i].disk;

		disk_cut_tail(d, 0);
		free(d->entries);
		simio_snapshot_free(&d->snapshot);
	}
	the_net = NULL;
}
