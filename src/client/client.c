// SPDX-License-Identifier: Apache-2.0
/* Request encoding and the retry loop. */
#include <config.h>

#include "client/client_priv.h"

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/backoff.h"
#include "base/env.h"
#include "base/test_hooks.h"
#include "wire/record/api_key.h"

/* The least time that is left for the response to a repeated write, unless that
 * is more than half of the request's timeout. */
enum { CLIENT_RESERVE_MS = 1000 };

/* State of one request across all of its attempts. */
struct client_run {
	struct tally *t;
	const struct tally_request *call;
	struct tally_response *a;
	tally_part_fn on_part;
	void *arg;
	const struct tally_key *key;  /* may be NULL */
	char *credential;             /* in place of key; may be NULL */
	bool has_replaced_credential; /* that the last response refused */
	struct tally_buf head;
	struct tally_wait wait;
	struct tally_source *source;  /* used by the last attempt */
	struct tally_address address; /* likewise; len 0 = it did not connect */
	struct tally_probe probe;     /* active only with several sources */
	unsigned tried;               /* sources tried since the last backoff */
	bool has_tried_all;           /* so an unhealthy node is acceptable */
	/* Bit sets of the sources that have had a TLS error: */
	unsigned untrusted;            /* in their last attempt */
	unsigned tls_failed;           /* since their last complete handshake */
	struct tally_errmsg tls_error; /* the last of those failures */
	struct tally_errmsg
	    foreign; /* the last response if not tallyd's, or "" */
	struct tally_epoch epoch;
	tally_nsec began_ns;   /* of the request */
	tally_nsec attempt_ns; /* when the last attempt began */
	unsigned restarts;     /* attempts that have restarted the deadline */
	tally_nsec connect_ns; /* give up after this long without contact */
	tally_nsec reached_ns; /* last contact, or start of the request */
	struct tally_backoff backoff;
	struct tally_errmsg refusal; /* of the last transient failure, or "" */
	tally_nsec reserve_ns;       /* time that another attempt may need */
	bool is_interrupted;         /* while it waited for a connection */
	bool maybe_done;             /* an earlier attempt may have committed */
	bool reused;       /* the last attempt used a pooled connection */
	bool sent;         /* the last attempt may have reached the server */
	bool is_foreign;   /* its response was not tallyd's */
	bool is_too_large; /* and refused the size of the request */
	bool is_final;     /* its refusal is the result of all attempts */
	bool delivered;    /* part of the body was passed to on_part */
};

void tally_response_fini(struct tally_response *a)
{
	tally_buf_fini(&a->body);
	*a = (struct tally_response){.body.limit = a->body.limit};
}

void tally_target_add(
    struct tally_buf *target, const char *name, struct tally_bytes value)
{
	static const char hex[] = "0123456789ABCDEF";
	static const char plain[] = "abcdefghijklmnopqrstuvwxyz"
				    "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
				    "0123456789-._~/";
	bool first = !target->len || !memchr(target->p, '?', target->len);

	tally_buf_u8(target, first ? '?' : '&');
	tally_buf_str(target, name);
	tally_buf_u8(target, '=');
	for (size_t i = 0; i < value.len; i++) {
		uint8_t c = value.p[i];

		if (c && strchr(plain, c)) {
			tally_buf_u8(target, c);
			continue;
		}
		tally_buf_u8(target, '%');
		tally_buf_u8(target, (uint8_t)hex[c >> 4]);
		tally_buf_u8(target, (uint8_t)hex[c & 15]);
	}
}

/* Return false if s contains DEL or an ASCII byte below lowest, which would
 * allow header injection. */
static bool client_line_ok(const char *s, char lowest)
{
	for (; *s; s++)
		if ((unsigned char)*s < lowest || *s == 0x7f)
			return false;
	return true;
}

static int client_put_header(
    struct tally_buf *b, const char *name, const char *value)
{
	if (!value)
		return 0;
	if (!client_line_ok(value, ' '))
		return TALLY_EINVAL;
	tally_buf_printf(b, "%s: ", name);
	tally_buf_str(b, value);
	tally_buf_str(b, "\r\n");
	return 0;
}

static int client_put_line(struct client_run *r)
{
	const struct tally_request *call = r->call;
	uint64_t min_revision = tally_seen_revision(r->t);
	struct tally_buf *b = &r->head;

	if (!call->method || !*call->method || call->target[0] != '/' ||
	    strcmp(call->method, "HEAD") == 0 ||
	    !client_line_ok(call->method, '!') ||
	    !client_line_ok(call->target, '!'))
		return TALLY_EINVAL;
	tally_buf_printf(b, "%s ", call->method);
	tally_buf_str(b, call->target);
	if (call->is_read && !r->t->linearizable && !call->linearizable) {
		tally_buf_printf(b, "%cconsistency=local",
		    strchr(call->target, '?') ? '&' : '?');
		if (min_revision)
			tally_buf_printf(
			    b, "&min_revision=%" PRIu64, min_revision);
	}
	tally_buf_printf(b, " HTTP/1.1\r\nHost: %s\r\n", r->source->authority);
	return 0;
}

/* Name the user for the history, since the nodes may not have its account. */
static void client_put_user(
    const struct tally_request *call, struct tally_buf *b)
{
	const uint32_t uid = call->caller
				 ? (uint32_t)strtoul(call->caller, NULL, 10)
				 : geteuid();
	char name[TALLY_USER_NAME_MAX];

	/* The program has named one with tally_call_header. */
	if (call->headers && strcasestr(call->headers, "X-Tally-User:"))
		return;
	tally_lookup_user(uid, name);
	tally_buf_printf(b, "X-Tally-User: %" PRIu32 ":%s\r\n", uid, name);
}

void tally_fix_umask(struct tally *t, unsigned mask)
{
	t->umask = mask;
	t->has_umask = true;
}

/* The daemon derives the modes of new entries and their parents from this. */
static void client_put_umask(const struct client_run *r, struct tally_buf *b)
{
	const char *headers = r->call->headers;
	mode_t mask = r->t->umask;

	/* The umask of a mount is not that of its users. */
	if (r->t->is_mount ||
	    (headers && strcasestr(headers, "X-Tally-Umask:")))
		return;
	if (!r->t->has_umask && !tally_env_umask(0, &mask)) {
		/* Other threads can only get a stricter mode from this. */
		tally_shared_lock();
		mask = umask(0077);
		(void)umask(mask);
		tally_shared_unlock();
	}
	if (mask != TALLY_DEFAULT_UMASK)
		tally_buf_printf(b, "X-Tally-Umask: %03o\r\n", (unsigned)mask);
}

/* Add the API key or credential, and say who presents it. */
static void client_put_identity(struct client_run *r)
{
	const struct tally_request *call = r->call;
	const char *key = r->key ? r->key->text : r->credential;
	const char *sudo_user = tally_lookup_sudo_user();
	struct tally_buf *b = &r->head;

	if (sudo_user && !call->is_read && !r->t->is_mount)
		tally_buf_printf(b, "X-Tally-Sudo-User: %s\r\n", sudo_user);
	if (!key)
		return;
	tally_buf_printf(b, "Authorization: Bearer %s\r\n", key);
	if (apikey_is_credential(tally_bytes_str(key))) /* it names its user */
		return;
	/* On the socket, the kernel tells the daemon who we are. */
	if (!r->source->path && !call->caller)
		tally_buf_printf(b, "X-Tally-Owner: %u:%u\r\n",
		    (unsigned)geteuid(), (unsigned)getegid());
	if (!call->is_read || call->names_user)
		client_put_user(call, b);
}

static int client_put_head(struct client_run *r)
{
	const struct tally_request *call = r->call;
	struct tally_buf *b = &r->head;
	const char *raw = call->raw ? "application/octet-stream" : NULL;
	const char *type = call->type ? call->type : "application/json";
	bool has_body = call->body.len > 0;
	int err;

	tally_buf_reset(b);
	err = client_put_line(r);
	if (!err && !call->all_tenants && strcmp(r->t->tenant, "default") != 0)
		err = client_put_header(b, "X-Tally-Tenant", r->t->tenant);
	if (!err)
		err = client_put_header(b, "Accept", raw);
	if (!err && (has_body || call->type))
		err = client_put_header(b, "Content-Type", type);
	if (!err)
		err =
		    client_put_header(b, "Idempotency-Key", call->idempotency);
	if (!err)
		err = client_put_header(b, "If-Match", call->if_match);
	if (!err)
		err =
		    client_put_header(b, "If-None-Match", call->if_none_match);
	if (!err)
		err = client_put_header(b, "Range", call->range);
	if (!err)
		err = client_put_header(b, "X-Tally-Fence", call->fence);
	if (!err)
		err = client_put_header(b, "X-Tally-Caller", call->caller);
	if (err)
		return tally_fail(&r->a->error, err,
		    "invalid request: bad method or target, or a control character in a header");
	client_put_identity(r);
	if (!call->is_read)
		client_put_umask(r, b);
	if (r->t->is_mount)
		tally_buf_printf(
		    b, "X-Tally-Key-Holder: %u\r\n", (unsigned)geteuid());
	if (call->job_fence)
		tally_buf_printf(
		    b, "X-Tally-Job-Fence: %" PRIu64 "\r\n", call->job_fence);
	if (!call->is_read && r->t->abandoned)
		tally_buf_printf(
		    b, "X-Tally-Abandoned: %" PRIu64 "\r\n", r->t->abandoned);
	if (call->headers)
		tally_buf_str(b, call->headers);
	if (has_body || strcmp(call->method, "GET") != 0)
		tally_buf_printf(b, "Content-Length: %zu\r\n", call->body.len);
	tally_cluster_put_headers(r->t, r->source, b, &r->epoch);
	if (r->t->n_sources > 1)
		tally_buf_printf(b, "X-Tally-Failover: %s\r\n",
		    r->has_tried_all || call->once ? "serve" : "refuse");
	tally_buf_str(b, "\r\n");
	return b->err ? tally_fail(&r->a->error, TALLY_EHEADERS,
			    "request headers exceed %d bytes", CLIENT_HEAD_MAX)
		      : 0;
}

/* Switch to a new key in the key file, and report whether there is one. A write
 * that may have been applied retains its key, because the server recognizes a
 * repetition only from the same one. */
static bool client_renew_key(struct client_run *r)
{
	const struct tally_key *key = tally_key_reload(r->t);

	if (key == r->key || r->maybe_done)
		return false;
	r->key = key;
	return true;
}

/* A failure of TLS makes a source unreachable. A refused certificate is final
 * if no source is left, since waiting then helps no more than with a wrong API
 * key. */
static int client_record_tls(struct client_run *r, int err)
{
	const unsigned bit = 1U << (r->source - r->t->sources);

	r->untrusted &= ~bit;
	if (!err)
		r->tls_failed &= ~bit;
	if (!r->source->is_tls || (err != TALLY_EAUTH && err != TALLY_EINVAL))
		return err;
	r->tls_error = r->a->error;
	r->untrusted |= bit;
	r->tls_failed |= bit;
	if (err == TALLY_EINVAL || r->t->outlasts_distrust ||
	    r->call->outlasts_distrust)
		return TALLY_ECONN;
	return r->untrusted == (1U << r->t->n_sources) - 1 ? err : TALLY_ECONN;
}

/* A handshake that this request cannot wait for is left to the next one. If
 * each short request began its own, a busy node might never complete any. */
static int client_handshake(struct client_run *r, struct tally_conn *c)
{
	int err = 0;

	r->address = c->address;
	/* The nodes of a paused cluster would each resume to a handshake from
	 * every client, of which only one is needed. */
	if (c->handshake_ns && !c->tls && r->wait.probe && r->t->failed)
		err = tally_probe_first(&r->probe, c, &r->wait);
	if (err) {
		tally_conn_close(c);
		return err;
	}
	err = tally_conn_handshake(c, &r->wait, &r->a->error);
	if (!err && c->tls)
		tally_health_connected(
		    r->t, tally_clock_mono_ns() - c->opened_ns);
	if (err == TALLY_ETIMEDOUT || err == TALLY_EINTR)
		tally_pool_put(r->t, c);
	else if (err)
		tally_conn_close(c);
	return err;
}

static int client_connect(struct client_run *r, struct tally_conn **out)
{
	int err;

	*out = tally_pool_take(r->t, r->source);
	if (*out && (*out)->reused)
		return 0;
	err = *out ? 0
		   : tally_conn_open(
			 r->t, r->source, &r->wait, out, &r->a->error);
	if (!err)
		err = client_handshake(r, *out);
	if (err == TALLY_ETIMEDOUT &&
	    tally_clock_mono_ns() < r->wait.deadline_ns) {
		r->reached_ns =
		    tally_clock_mono_ns(); /* slow, but not absent */
		err = TALLY_ECONN;
	}
	err = client_record_tls(r, err);
	if (err || !client_renew_key(r))
		return err;
	err = client_put_head(r);
	if (err)
		tally_conn_close(*out);
	return err;
}

/* Whether a request can stop waiting for a connection of its own. */
static bool client_ends_turn(void *arg)
{
	struct client_run *r = arg;

	if (r->call->interrupted(r->call->arg))
		r->is_interrupted = true;
	return r->is_interrupted || tally_pool_has_ready(r->t, r->source);
}

/* Return TALLY_EINTR if the caller is to try again. */
static int client_try_turn(struct client_run *r, struct tally_conn **out)
{
	const struct tally_wait pause =
	    tally_wait_within(&r->wait, CLIENT_DEADLINE_MS);
	const pid_t self = getpid();
	int err;

	if (tally_pool_has_ready(r->t, r->source))
		return client_connect(r, out);
	if (atomic_exchange(&r->source->opener, self) != self) {
		int cancel_state; /* a cancelled thread would retain the turn */

		(void)pthread_setcancelstate(
		    PTHREAD_CANCEL_DISABLE, &cancel_state);
		err = client_connect(r, out);
		r->source->opener = 0;
		(void)pthread_setcancelstate(cancel_state, NULL);
		return err;
	}
	err = tally_wait_fd(&pause, -1, 0, CLIENT_POLL_MS * NS_PER_MS);
	if (err)
		return err;
	if (r->source != tally_source_current(r->t))
		return tally_fail(&r->a->error, TALLY_ECONN,
		    "%s is not responding", r->source->text);
	return TALLY_EINTR;
}

/* While the nodes are slow, a client performs one handshake at a time, and its
 * requests use whichever connection is ready first. Each host of a fleet then
 * works again after one handshake, rather than one for each of its threads. */
static int client_connect_in_turn(struct client_run *r, struct tally_conn **out)
{
	const struct tally_wait usual = r->wait;
	int err;

	if (!r->source->is_tls || r->t->slack_ms < CLIENT_HEALTH_MS)
		return client_connect(r, out);
	/* This needs polling, so it is only for requests that poll anyway. */
	if (!r->call->interrupted)
		return client_connect(r, out);
	r->wait.interrupted = client_ends_turn;
	r->wait.arg = r;
	do {
		r->a->error.text[0] = 0;
		err = client_try_turn(r, out);
	} while (err == TALLY_EINTR && !r->is_interrupted);
	r->wait = usual;
	return err;
}

static void on_head(const struct tally_parse *ps, void *arg)
{
	struct client_run *r = arg;

	r->foreign.text[0] = 0;
	tally_health_responded(r->t, tally_clock_mono_ns() - r->attempt_ns);
	tally_cluster_observe(r->t, r->source, ps, &r->epoch);
}

/* Progress restarts the deadline of an attempt. The next attempts inherit that,
 * so that a long transfer can fail over, but only once for each source, or one
 * that always fails near its end would be repeated for ever. */
static int client_call(
    struct client_run *r, struct tally_conn *c, struct tally_parse *ps)
{
	struct tally_wait wait = r->wait;
	int err;

	if (c->tls && !c->reused) {
		tally_probe_reset(&r->probe);
		/* The deadline of a stream limits each silence. */
		if (r->on_part && !r->restarts)
			tally_wait_restart(&wait);
	}
	err = tally_conn_call(
	    c, tally_buf_bytes(&r->head), r->call->body, &wait, ps);
	if (wait.deadline_ns > r->wait.deadline_ns &&
	    r->restarts++ < r->t->n_sources)
		r->wait.deadline_ns = wait.deadline_ns;
	return err;
}

/* Send the request once on one connection and store the response in r->a. */
static int client_attempt(struct client_run *r)
{
	struct tally_conn *c;
	struct tally_parse ps;
	int err;

	tally_parse_begin(&ps, r->a, r->on_part, r->arg);
	r->sent = r->reused = r->is_foreign = r->is_too_large = false;
	r->address.len = 0;
	ps.wants_range = r->call->range != NULL;
	ps.on_head = on_head;
	ps.head_arg = r;
	r->a->source = r->source->text;
	r->attempt_ns = tally_clock_mono_ns();
	tally_probe_begin(&r->probe, r->t, r->source);
	err = client_connect_in_turn(r, &c);
	/* An earlier TLS error identifies the cause. A timeout may only mean
	 * that the request's deadline expired during this attempt. */
	if (r->tls_failed && (err == TALLY_ECONN || err == TALLY_ETIMEDOUT))
		r->a->error = r->tls_error;
	if (err)
		return err;
	r->reused = c->reused;
	r->address = c->address;
	err = client_call(r, c, &ps);
	r->is_foreign = ps.is_foreign;
	if (ps.is_foreign &&
	    ps.http.status_code >= 500) /* it may find a node */
		r->reached_ns = tally_clock_mono_ns();
	if (ps.is_foreign)
		tally_parse_describe_foreign(&ps, r->source->text, &r->foreign);
	r->is_too_large =
	    ps.is_foreign && c->is_upload && ps.http.status_code == 413;
	r->sent = c->sent && !r->is_too_large;
	r->is_final = ps.is_final;
	r->delivered = ps.delivered;
	if (!err && ps.keep_alive) {
		tally_pool_put(r->t, c);
		return 0;
	}
	tally_conn_close(c);
	if (err == TALLY_ECONN)
		tally_pool_flush(r->t, r->source);
	return err;
}

/* Return true if the response reports a transient failure that is safe to
 * retry. */
static bool client_is_transient(const struct client_run *r, int code)
{
	if (r->call->once)
		return false;
	/* The server sends 408 when it closes an idle connection. */
	if (r->a->status == 408)
		return r->reused;
	if (r->a->status == 504)
		return code == TALLY_EUNKNOWN && r->call->idempotency;
	if (r->a->status == 429)
		return code == TALLY_ERATE;
	return r->a->status == 503 &&
	       (code == TALLY_ENOQUORUM || code == TALLY_EAGAIN ||
		   code == TALLY_EBUSY);
}

/* Set an error message if the failed attempt left none. */
static void client_explain(struct client_run *r, int err)
{
	/* That says more than the silence of the other sources. */
	if (r->foreign.text[0] &&
	    (err == TALLY_ECONN || err == TALLY_ETIMEDOUT))
		r->a->error = r->foreign;
	if (r->a->error.text[0])
		return;
	if (err == TALLY_ETIMEDOUT)
		(void)tally_fail(&r->a->error, err, "request timed out%s%s",
		    r->refusal.text[0] ? " after this response: " : "",
		    r->refusal.text);
	else if (err == TALLY_ECONN)
		(void)tally_fail(&r->a->error, err,
		    r->probe.is_dead ? "%s is not responding"
				     : "lost the connection to %s",
		    r->source->text);
	else
		(void)tally_fail(&r->a->error, err, "invalid response: %s",
		    tally_err_text(err));
}

/* Fail over to the next source. Return true if some source has not been tried
 * since the last backoff. */
static bool client_fail_over(struct client_run *r)
{
	tally_source_fail_over(r->t, r->source);
	return ++r->tried < r->t->n_sources;
}

/* Return true while a source is untried or the connect timeout has not
 * expired. */
static bool client_may_reconnect(const struct client_run *r)
{
	return r->tried + 1 < r->t->n_sources ||
	       tally_clock_mono_ns() - r->reached_ns < r->connect_ns;
}

/* Return true if the last attempt may have failed only because the server had
 * closed its idle connection. */
static bool client_was_stale(const struct client_run *r)
{
	return r->reused && !r->probe.is_dead && !r->is_foreign;
}

/* Record the last attempt's failure against its source and its address. */
static void client_blame(const struct client_run *r)
{
	tally_health_failed(r->t, r->source);
	if (r->source->host && r->address.len)
		tally_lookup_avoid(r->source, &r->address);
}

/* Return true if only a proxy responds, and its limit refuses this request.
 * Waiting would not help, and each attempt sends the body again. */
static bool client_exceeds_proxy(const struct client_run *r)
{
	if (!r->is_too_large || r->refusal.text[0])
		return false;
	return r->has_tried_all || r->t->n_sources == 1;
}

/* Classify an attempt that got no complete response. Return 0 to retry, or the
 * final error. */
static int client_failed(struct client_run *r, int err)
{
	bool write_sent = r->sent && !r->call->is_read;
	bool late = err == TALLY_ETIMEDOUT;

	if (err == TALLY_EINTR)
		return tally_fail(&r->a->error, err, "interrupted");
	client_explain(r, err);
	if (late && tally_health_is_silent(r->t, r->source, r->attempt_ns)) {
		client_blame(r);
		tally_source_fail_over(r->t, r->source);
	}
	r->maybe_done |= write_sent;
	if (r->delivered) { /* a retry would deliver duplicate data */
		if (late || r->probe.is_dead)
			client_blame(r);
		if (err == TALLY_ECONN)
			tally_source_fail_over(r->t, r->source);
		return late ? TALLY_ECONN : err;
	}
	if (client_exceeds_proxy(r))
		err = TALLY_ETOOBIG;
	if (err == TALLY_ECONN) {
		if (!client_was_stale(r))
			client_blame(r);
		/* A node that accepts connections may only be slow. */
		if (r->probe.is_dead || (r->sent && !r->is_foreign))
			r->reached_ns = tally_clock_mono_ns();
		if (client_may_reconnect(r) &&
		    (!write_sent || r->call->idempotency))
			return 0;
		tally_source_fail_over(r->t, r->source);
	}
	return late ? TALLY_ECONN : err;
}

/* Return true if the deadline might cut off another attempt. That would turn a
 * definite failure into an unknown outcome. */
static bool client_is_too_late(const struct client_run *r, int code)
{
	return code != TALLY_ECONN && !r->maybe_done &&
	       r->wait.deadline_ns - tally_clock_mono_ns() < r->reserve_ns;
}

static bool client_was_refused_enough(const struct client_run *r, int code)
{
	const tally_nsec limit_ns = (tally_nsec)r->call->refused_ms * NS_PER_MS;

	if (!limit_ns || code == TALLY_ECONN || r->maybe_done)
		return false;
	return tally_clock_mono_ns() - r->began_ns >= limit_ns;
}

/* Return the pause after every source has been tried. An outage counts from its
 * start, so that a series of short requests backs off like a long one. */
static unsigned client_backoff_ms(struct client_run *r)
{
	const tally_nsec now = tally_clock_mono_ns();
	const tally_msec outage_ms = r->t->outage_ms;
	tally_msec since_ms = r->began_ns / NS_PER_MS;

	if (outage_ms && outage_ms < since_ms)
		since_ms = outage_ms;
	return tally_backoff_outage(
	    &r->backoff, now / NS_PER_MS - since_ms, now);
}

/* Back off before the next attempt; return code if no time is
 * left. There is no delay after a stale pooled connection or before the first
 * attempt on another source. */
static int client_pause(struct client_run *r, int code)
{
	struct tally_wait wait = r->wait;
	tally_nsec pause;
	int err;

	if (code == TALLY_ECONN && client_was_stale(r)) {
		pause = 1;
	} else if (code == TALLY_ERATE) { /* the node is healthy */
		pause = (tally_nsec)client_backoff_ms(r) * NS_PER_MS;
	} else if (code != TALLY_ETIMEDOUT && client_fail_over(r)) {
		pause = 1;
	} else {
		r->tried = 0;
		r->has_tried_all = true;
		pause = (tally_nsec)client_backoff_ms(r) * NS_PER_MS;
	}
	wait.probe = NULL;
	err = tally_wait_fd(&wait, -1, 0, pause);
	if (err == TALLY_EINTR)
		return tally_fail(&r->a->error, err, "interrupted");
	if (err || client_is_too_late(r, code) ||
	    client_was_refused_enough(r, code))
		return code;
	return 0;
}

/* Get a current credential. As in client_renew_key, a write that may have been
 * applied is repeated only under the same API key. */
static int client_get_credential(struct client_run *r)
{
	const tally_nsec until_ns = r->connect_ns == INT64_MAX
					? INT64_MAX
					: r->reached_ns + r->connect_ns;
	char *earlier = r->credential;
	int err = tally_credentials_get(r->t->credentials, &r->wait, until_ns,
	    &r->credential, &r->a->error);

	if (!err && r->maybe_done && earlier &&
	    strncmp(earlier, r->credential, CREDENTIAL_KEY_LEN) != 0)
		err = tally_fail(&r->a->error, TALLY_EAUTH,
		    "the host's API key has been replaced");
	if (earlier != r->credential)
		free(earlier);
	return err;
}

/* Choose the source of the next attempt and encode the request for it. */
static int client_prepare(struct client_run *r)
{
	int err;

	if (r->t->failure) {
		r->a->error = r->t->failure_msg;
		return r->t->failure;
	}
	err = r->t->credentials ? client_get_credential(r) : 0;
	if (err)
		return err;
	r->source = tally_source_current(r->t);
	err = client_put_head(r);
	if (err || r->epoch.rollbacks == tally_rollbacks(r->t))
		return err;
	return tally_fail(&r->a->error, TALLY_ESTALE,
	    "the data at %s was rolled back or replaced", r->source->text);
}

static void client_note_response(struct client_run *r)
{
	r->reached_ns = tally_clock_mono_ns();
	if (r->reserve_ns < r->reached_ns - r->attempt_ns)
		r->reserve_ns = r->reached_ns - r->attempt_ns;
}

/* Return the code of a complete response. */
static int client_read_result(struct client_run *r)
{
	const int code = tally_parse_code(r->a);

	if (r->is_final)
		r->maybe_done = false;
	/* The node's text would claim that the write was not applied. */
	if (r->maybe_done && r->a->status == 503 && !r->call->is_preparatory)
		(void)tally_fail(&r->a->error, code,
		    "the cluster is unavailable (%s)", tally_err_name(code));
	return code;
}

/* A credential may have expired, or have been issued under an earlier key or
 * cluster secret. If its successor is refused too, the refusal is final. */
static bool client_renew_credential(struct client_run *r, int code)
{
	const bool was_replaced = r->has_replaced_credential;

	r->has_replaced_credential = code == TALLY_EAUTH;
	if (code != TALLY_EAUTH || was_replaced)
		return false;
	tally_credentials_discard(r->t->credentials, r->credential);
	return true;
}

/* Change to another key or node, if that may help. Returns true if it has
 * changed. */
static bool client_avoid_refusal(struct client_run *r, int code)
{
	if (r->credential && client_renew_credential(r, code))
		return true;
	if (code == TALLY_EAUTH)
		return client_renew_key(r);
	/* A removed node refuses streams; another may not. */
	if (code != TALLY_EMEMBER || !r->on_part)
		return false;
	return r->call->is_read && !r->call->once && client_fail_over(r);
}

/* Return the result of a request whose last attempt has ended with err. Once a
 * write may have been applied, only its own result shows that it has failed. */
static int client_conclude(struct client_run *r, int err)
{
	const struct tally_errmsg why = r->a->error;
	const int status = r->a->status;

	if (!err || err == TALLY_EINTR || !r->maybe_done)
		return err;
	if (r->delivered && err != TALLY_ECONN) /* on_part has ended it */
		return err;
	if (r->call->is_preparatory)
		return status >= 400 && err != TALLY_EUNKNOWN ? err
							      : TALLY_ECONN;
	return tally_fail(&r->a->error, TALLY_EUNKNOWN,
	    "the write may have been applied: %s%s",
	    status >= 400 && status != 504 ? "its repetition was refused: "
					   : "",
	    why.text);
}

/* A dead name server delays a lookup by five seconds for each search domain.
 * Only the first is waited for, so it need not fit into the request's own
 * deadline, as long as the client's is observed. */
static int client_resolve(struct client_run *r)
{
	struct tally_wait wait = r->wait;
	const tally_nsec limit_ns =
	    r->began_ns + (tally_nsec)r->t->resolve_ms * NS_PER_MS;
	int err;

	wait.deadline_ns = MAX(wait.deadline_ns, limit_ns);
	err = tally_lookup_first(r->t, &wait);
	if (err == TALLY_EINTR)
		return tally_fail(&r->a->error, err, "interrupted");
	r->t->is_resolved = !err; /* otherwise the attempt reports it */
	r->reached_ns = tally_clock_mono_ns();
	r->wait.deadline_ns =
	    MIN(r->wait.deadline_ns + r->reached_ns - r->began_ns,
		wait.deadline_ns);
	return 0;
}

static int client_loop(struct client_run *r)
{
	for (;;) {
		int err = client_prepare(r), code;

		if (err)
			return err;
		err = client_attempt(r);
		if (!err) {
			client_note_response(r);
			code = client_read_result(r);
			if (client_avoid_refusal(r, code))
				continue;
			if (!client_is_transient(r, code))
				return code;
			if (code == TALLY_EUNKNOWN && !r->call->is_read)
				r->maybe_done = true;
			r->refusal = r->a->error;
		} else {
			code = TALLY_ECONN;
			err = client_failed(r, err);
			if (err)
				return err;
		}
		if (r->call->on_retry)
			r->call->on_retry(code, r->a->error.text, r->call->arg);
		err = client_pause(r, code);
		if (err)
			return err;
	}
}

/* Like client_loop, but continue the attempts of earlier calls. */
static int client_resume(struct client_run *r, struct tally_attempts *earlier)
{
	int err;

	r->epoch.rollbacks = earlier->rollbacks;
	r->maybe_done = earlier->maybe_done;
	if (r->maybe_done && earlier->key)
		r->key = earlier->key;
	err = client_loop(r);
	earlier->maybe_done = err && r->maybe_done;
	if (err == TALLY_EINTR && r->sent && !r->call->is_read)
		earlier->maybe_done = true;
	earlier->key = r->key;
	return err;
}

/* A proxy or a paused node may still deliver a write that has failed. Counting
 * it makes the session's next lock or unlock request cancel it. Other clients
 * need not count, because their fence names a single grant. */
static void client_count_abandoned(const struct client_run *r, int err)
{
	if (!err || !r->t->is_mount || !r->call->fence)
		return;
	if (r->maybe_done || err == TALLY_EUNKNOWN || err == TALLY_EINTR)
		r->t->abandoned++;
}

/* A process may not know that it has inherited a fence. */
static void client_explain_fence(const char *fence, struct tally_response *a)
{
	const char *inherited = secure_getenv("TALLY_FENCE");

	if (inherited && strcmp(fence, inherited) == 0)
		(void)tally_fail(&a->error, TALLY_ESESSION,
		    "the write was fenced by TALLY_FENCE: its `tally lock` job has ended or lost the lock, or belongs to another cluster or tenant; "
		    "to write without that lock, as a daemon that outlives its job must, start the program with `env -u TALLY_FENCE`");
}

int tally_stream(struct tally *t, const struct tally_request *call,
    int (*on_part)(struct tally_bytes part, void *arg), void *arg,
    struct tally_response *a)
{
	unsigned ms = call->deadline_ms ? call->deadline_ms : t->deadline_ms;
	const unsigned *quiet_ms = call->quiet_ms ? call->quiet_ms : &ms;
	unsigned connect_ms =
	    call->connect_ms ? call->connect_ms : t->connect_ms;
	unsigned reserve_ms =
	    ms / 2 < CLIENT_RESERVE_MS ? ms / 2 : CLIENT_RESERVE_MS;
	tally_nsec now = tally_clock_mono_ns();
	struct client_run r = {
	    .t = t,
	    .call = call,
	    .a = a,
	    .on_part = on_part,
	    .arg = arg,
	    .key = t->key,
	    .wait =
		{
		    .deadline_ns = now + (tally_nsec)ms * 1000000,
		    .quiet_ms = quiet_ms,
		    .waiting_fd = call->waiting_fd,
		    .probe = t->n_sources > 1 ? &r.probe : NULL,
		    .interrupted = call->interrupted,
		    .arg = call->arg,
		},
	    .connect_ns =
		connect_ms ? (tally_nsec)connect_ms * 1000000 : INT64_MAX,
	    .epoch.rollbacks = tally_rollbacks(t),
	    .began_ns = now,
	    .reached_ns = now,
	    .reserve_ns =
		call->is_read ? 0 : (tally_nsec)reserve_ms * NS_PER_MS,
	    .backoff = {.first_ms = 2, .max_ms = 128},
	};
	int err;

	tally_buf_init(&r.head, CLIENT_HEAD_MAX);
	a->is_malformed = false; /* there may be no attempt */
	a->status = 0;
	err = t->is_resolved ? 0 : client_resolve(&r);
	if (!err)
		err = call->attempts ? client_resume(&r, call->attempts)
				     : client_loop(&r);
	err = client_conclude(&r, err);
	client_count_abandoned(&r, err);
	if (call->has_user_syntax)
		a->is_malformed = false;
	if (a->is_malformed)
		tally_report_malformed(
		    call->method, call->target, a->error.text);
	if (err == TALLY_ESESSION && call->fence)
		client_explain_fence(call->fence, a);
	tally_buf_fini(&r.head);
	free(r.credential);
	return err;
}

int tally_do(
    struct tally *t, const struct tally_request *call, struct tally_response *a)
{
	return tally_stream(t, call, NULL, NULL, a);
}

int tally_do_idempotent(
    struct tally *t, const struct tally_request *call, struct tally_response *a)
{
	struct tally_request keyed = *call;
	uint64_t random[2];
	char key[2 * sizeof(random) + 1];

	/* Each key is stored, and a socket loses a response only in a crash. */
	if (call->is_read || (t->n_sources == 1 && t->sources[0].path))
		return tally_do(t, call, a);
	if (getentropy(random, sizeof(random)) != 0)
		return tally_fail(
		    &a->error, TALLY_EIO, "cannot get random numbers");
	(void)snprintf(key, sizeof(key), "%016" PRIx64 "%016" PRIx64, random[0],
	    random[1]);
	keyed.idempotency = key;
	return tally_do(t, &keyed, a);
}
