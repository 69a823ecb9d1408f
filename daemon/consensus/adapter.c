// SPDX-License-Identifier: Apache-2.0
/*
 * The adapter's disk operations and ticks, and its setup; see adapter.h.
 */
#include <config.h>

#include "daemon/consensus/adapter.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/consensus/workarounds.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/disk_watch.h"
#include "daemon/util/restart.h"

enum {
	ADAPTER_CONNECT_RETRY_MS = 200,
	ADAPTER_DISK_RETRY_MS = 1000, /* after ENOSPC; the default is 5 s */
	ADAPTER_TEXT_LEN = 256,
};

int adapter_err(int raft)
{
	switch (raft) {
	case 0:
		return 0;
	case RAFT_NOMEM:
		return TALLY_ENOMEM;
	case RAFT_NOTLEADER:
	case RAFT_NOCONNECTION:
	case RAFT_CANCELED:
		return TALLY_ENOQUORUM;
	case RAFT_LEADERSHIPLOST:
		return TALLY_EUNKNOWN;
	case RAFT_BUSY:
		return TALLY_EBUSY;
	case RAFT_NOSPACE:
		return TALLY_EFULL;
	case RAFT_CORRUPT:
	case RAFT_MALFORMED:
		return TALLY_ECORRUPT;
	case RAFT_IOERR:
		return TALLY_EIO;
	default:
		return TALLY_EINTERNAL;
	}
}

[[noreturn]] void adapter_die(struct adapter *s, const char *what)
{
	/* libraft reports the cause only as text. */
	if (strcasestr(what, "no such file"))
		restart_now(
		    RESTART_SUSPECT, "a file of the Raft log was deleted");
	tally_log(TALLY_LOG_CRITICAL,
	    "the raft log cannot be written; exiting to prevent data loss",
	    F_STR("file", s->dir), F_STR("what", what),
	    F_STR("reason", s->io.errmsg), F_END);
	abort();
}

void adapter_step(struct adapter *s)
{
	workarounds_draw_timeout(s);
	s->on_step(s->arg);
}

/* --- the disk */

struct adapter_append {
	struct raft_io_append req; /* passed to the backend */
	struct adapter *adapter;
	struct raft_io_append *orig; /* libraft's request */
	raft_io_append_cb cb;
	int64_t start_ns;
};

static void on_append(struct raft_io_append *req, int status)
{
	struct adapter_append *a = req->data;
	struct adapter *s = a->adapter;
	struct raft_io_append *orig = a->orig;
	raft_io_append_cb cb = a->cb;

	if (status && status != RAFT_CANCELED)
		adapter_die(s, "append");
	metrics_observe(METRIC_H_RAFT_APPEND,
	    (uint64_t)(tally_clock_mono_ns() - a->start_ns));
	disk_watch_end(DISK_OP_LOG);
	free(a);
	cb(orig, status);
	adapter_step(s);
}

static int adapter_append(struct raft_io *io, struct raft_io_append *req,
    const struct raft_entry entries[], unsigned n, raft_io_append_cb cb)
{
	struct adapter *s = list_of(io, struct adapter, io);
	struct adapter_append *a = tally_new(struct adapter_append);

	a->req.data = a;
	a->adapter = s;
	a->orig = req;
	a->cb = cb;
	a->start_ns = tally_clock_mono_ns();
	req->cb = cb;
	for (unsigned i = 0; i < n; i++) {
		/* raft_uv cannot load a segment with other lengths. */
		tally_assert(entries[i].buf.len % 8 == 0);
		s->append_bytes += entries[i].buf.len;
	}
	s->append_entries += n;
	s->appends++;
	s->on_append(s->arg);
	metrics_add(METRIC_RAFT_APPENDS, 1);
	disk_watch_begin(DISK_OP_LOG);
	if (s->backend.append(io, &a->req, entries, n, on_append))
		adapter_die(s, "append");
	return 0;
}

static int adapter_set_term(struct raft_io *io, raft_term term)
{
	struct adapter *s = list_of(io, struct adapter, io);

	/* libraft rewrites an unchanged term, which clears the vote, before it
	 * repeats a vote. A crash in between would forget that vote. */
	if (term == s->disk_term)
		return 0;
	tally_assert(term > s->disk_term);
	s->on_term(term, s->arg);
	if (s->backend.set_term(io, term))
		adapter_die(s, "set term");
	s->disk_term = term;
	return 0;
}

static int adapter_set_vote(struct raft_io *io, raft_id id)
{
	struct adapter *s = list_of(io, struct adapter, io);

	/* The vote is stored with the term, which must be written first. */
	tally_assert(s->disk_term == raft_current_term(s->raft));
	if (s->backend.set_vote(io, id))
		adapter_die(s, "set vote");
	return 0;
}

static int adapter_load(struct raft_io *io, raft_term *term, raft_id *vote,
    struct raft_snapshot **snapshot, raft_index *first,
    struct raft_entry *entries[], size_t *n)
{
	struct adapter *s = list_of(io, struct adapter, io);
	int rc = s->backend.load(io, term, vote, snapshot, first, entries, n);

	if (rc)
		return rc;
	s->disk_term = *term;
	workarounds_unbatch(*entries, *n);
	if (!workarounds_needs_term(s->raft->id, *snapshot, *entries, *n))
		return 0;
	*vote = 0;
	return adapter_set_term(io, ++*term);
}

/* --- ticks */

static void adapter_tick(struct raft_io *io)
{
	struct adapter *s = list_of(io, struct adapter, io);

	workarounds_tick(s);
	adapter_step(s);
	s->on_tick(s->arg);
}

void adapter_campaign(struct adapter *s)
{
	struct raft *r = s->raft;

	/* A leader uses the same timer to decide when to step down. */
	tally_assert(raft_state(r) != RAFT_LEADER);
	/* The randomized timeout is less than this. */
	r->election_timer_start =
	    s->io.time(&s->io) - 3 * (raft_time)r->election_timeout;
	workarounds_tick(s);
	adapter_step(s);
}

static int adapter_start(struct raft_io *io, unsigned msecs,
    raft_io_tick_cb tick, raft_io_recv_cb recv)
{
	struct adapter *s = list_of(io, struct adapter, io);

	s->tick = tick;
	s->recv = recv;
	return s->backend.start(io, msecs, adapter_tick, adapter_recv);
}

void adapter_wrap(struct adapter *s, struct raft *raft)
{
	tally_assert(!s->raft);
	s->raft = raft;
	s->backend = s->io;
	s->io.start = adapter_start;
	s->io.load = adapter_load;
	s->io.append = adapter_append;
	s->io.set_term = adapter_set_term;
	s->io.set_vote = adapter_set_vote;
	s->io.snapshot_get = workarounds_snapshot_get;
	s->io.send = adapter_send;
}

/* --- raft_uv as the backend */

/* libraft 0.22.1 reports some failed disk operations only through its tracer
 * and then continues. These prefixes identify them. Failed segment allocation
 * is not fatal: libraft retries until there is space. */
static bool adapter_is_fatal(const char *msg)
{
	static const char *const fatal[] = {"retry failed write",
	    "prepare segment", "truncate segment", "unlink ",
	    "sync data directory", "truncate index", "write segment", "write 0",
	    "start to truncate"};

	for (size_t k = 0; k < sizeof(fatal) / sizeof(fatal[0]); k++)
		if (strncmp(msg, fatal[k], strlen(fatal[k])) == 0)
			return true;
	return false;
}

/* The message is in a static buffer (tracing.h) that another thread may be
 * overwriting, so match against a copy. */
void adapter_emit(struct raft_tracer *t, int type, const void *info)
{
	const struct raft_tracer_info *i = info;
	char text[ADAPTER_TEXT_LEN];

	if (type != RAFT_TRACER_DIAGNOSTIC)
		return;
	if (!memccpy(text, i->diagnostic.message, '\0', sizeof(text)))
		text[sizeof(text) - 1] = '\0';
	if (adapter_is_fatal(text))
		adapter_die(t->impl, text);
}

int adapter_init(struct adapter *s, struct uv_loop_s *loop, struct raft *raft,
    const char *dir, struct transport *transport, struct tally_errmsg *msg)
{
	int rc;

	s->dir = dir;
	rc = adapter_net_init(s, loop, transport);
	if (rc)
		return tally_fail(msg, rc, "cannot create the Raft event loop");
	rc = raft_uv_init(&s->io, loop, dir, &s->network);
	if (rc)
		return tally_fail(
		    msg, adapter_err(rc), "raft log %s: %s", dir, s->io.errmsg);
	/* Recovery would discard corrupt segments with acknowledged entries. */
	raft_uv_set_auto_recovery(&s->io, false);
	raft_uv_set_snapshot_compression(&s->io, false);
	raft_uv_set_connect_retry_delay(&s->io, ADAPTER_CONNECT_RETRY_MS);
	raft_uv_set_disk_retry(&s->io, ADAPTER_DISK_RETRY_MS);
	s->tracer =
	    (struct raft_tracer){.impl = s, .version = 2, .emit = adapter_emit};
	raft_uv_set_tracer(&s->io, &s->tracer);
	adapter_wrap(s, raft);
	return 0;
}
