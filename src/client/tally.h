/* SPDX-License-Identifier: Apache-2.0
 *
 * libtally: the C client of TallyFS. Blocking; a struct tally may be used from
 * many threads at once: each call takes an idle keep-alive connection or opens
 * one. Calls return 0 or a negative TALLY_E code (tally_err_text, _errno); the
 * server's own words are in the answer.
 *
 * What a call does when the daemon is away: it tries again (connection, 503)
 * until the deadline of the call, then fails with TALLY_ECONN, or with
 * TALLY_EUNKNOWN if a write may have been done. A write is repeated only when
 * it cannot have been executed, or when it carries an idempotency key.
 *
 * With several sources a call goes to the present one, and when that cannot be
 * reached, does nothing (503) or does not say within 700 ms that it is alive,
 * to the next, which is the present one from then on. What this client has
 * written or seen at one node it sees at the others, too.
 */
#ifndef TALLY_H
#define TALLY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"
#include "wire/attr.h"

struct tally;

struct tally_opts {
	const char *source;   /* socket path, unix:PATH, http://HOST:PORT or
				 https://HOST:PORT, or a list with commas of
				 them, where HOST:PORT is enough after
				 another with a host. NULL:
				 TALLY_SOCKET, else the default of this user */
	const char *tenant;   /* NULL = default */
	const char *key_file; /* API key; NULL = none */
	const char *ca_file;  /* with the certificates (PEM) that sign those of
				 https sources; NULL: TALLY_CA, else the
				 system's */
	unsigned deadline_ms; /* per call; 0 = 10,000 */
	unsigned connect_ms;  /* give up a call when nobody has been there
				 for so long; 0 = not before its deadline */
	unsigned spin_us;     /* poll this long for an answer before
				 sleeping; 0 = off */
	bool linearizable;    /* reads; else local with read-your-own-writes */
	bool cache; /* the functions for values are about cached ones, which
		       expire, and may go at any time */
};

/* Does not connect yet. The caller frees *out with tally_close. */
int tally_open(const struct tally_opts *opts, struct tally **out,
    struct tally_errmsg *msg);
void tally_close(struct tally *t);
/* Highest X-Tally-Revision seen so far: sent as min_revision with reads, which
 * is what makes local reads see this client's own writes. */
uint64_t tally_seen_revision(const struct tally *t);
/* The source that calls go to now, as it was given; valid until tally_close. */
const char *tally_source(const struct tally *t);
/* The caller learned of this revision by other means (a watch). */
void tally_note_revision(struct tally *t, uint64_t revision);

/* --- any route */

struct tally_request {
	const char *method; /* "GET", "POST", "DELETE" */
	const char *target; /* path and query, already encoded */
	struct tally_bytes body;
	const char *type;      /* of the body; NULL = application/json */
	bool raw;              /* Accept: application/octet-stream */
	bool is_read;          /* safe to repeat; gets consistency and
				  min_revision */
	bool linearizable;     /* a read, whatever the client's own */
	uint64_t min_revision; /* a local read that needs not see all that this
			   client has written: only this revision, and
			   what it has read before. 0 = all */
	const char *idempotency; /* key, or NULL */
	const char *if_match;    /* revision in quotes, or NULL */
	const char *if_none_match;
	const char *range;    /* "bytes=0-99", or NULL */
	bool once;            /* a 503 is an answer like any other: do
				 not try again */
	unsigned deadline_ms; /* 0 = the client's */
	unsigned connect_ms;  /* 0 = the client's */
	/* Asked about every 50 ms while the call waits; true ends it at once
	 * with TALLY_EINTR (a write may still happen). NULL = never. */
	bool (*interrupted)(void *arg);
	/* Told what the last attempt met, before it is tried again. NULL =
	 * nobody. */
	void (*on_again)(int err, const char *why, void *arg);
	void *arg; /* of both */
};

struct tally_response {
	int status;         /* HTTP, 0 if there was no answer */
	uint64_t revision;  /* X-Tally-Revision */
	uint64_t etag;      /* ETag as a number, 0 if none */
	bool more;          /* X-Tally-More */
	const char *source; /* that was asked, as tally_source gives it */
	struct tally_buf body;
	struct tally_errmsg error; /* for a person, when the call failed */
};

/* Zero *a before the first use; an answer may be used again for the next
 * call. body.limit 0 becomes 256 MiB; a longer answer is TALLY_ETOOBIG. Frees
 * what it holds. */
void tally_response_fini(struct tally_response *a);
/* 0 for a 2xx or 304 status (look at a->status), else the code of the error
 * table. a is always valid after. */
int tally_do(struct tally *t, const struct tally_request *call,
    struct tally_response *a) TALLY_MUST_CHECK;
/* A streamed answer: on_part gets each piece of a 2xx body as it comes; a
 * non-zero return ends the call with that code. deadline_ms counts between
 * pieces. Once a piece was given out the call is not repeated: TALLY_ECONN then
 * means that the rest is missing. */
int tally_stream(struct tally *t, const struct tally_request *call,
    int (*on_part)(struct tally_bytes part, void *arg), void *arg,
    struct tally_response *a) TALLY_MUST_CHECK;

/* Append name=value, percent-encoded, with '?' or '&' as needed. */
void tally_target_add(
    struct tally_buf *target, const char *name, struct tally_bytes value);

/* --- values; keys are paths. revision outputs may be NULL. */

/* out gets the value appended; it is the caller's. */
int tally_get(struct tally *t, struct tally_bytes key, struct tally_buf *out,
    uint64_t *out_revision, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* ttl_s 0 = never expires. */
int tally_set(struct tally *t, struct tally_bytes key, struct tally_bytes value,
    uint64_t ttl_s, uint64_t *out_revision,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int tally_setnx(struct tally *t, struct tally_bytes key,
    struct tally_bytes value, uint64_t ttl_s, uint64_t *out_revision,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int tally_delete(struct tally *t, struct tally_bytes key,
    uint64_t *out_revision, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Compare with a value, or with a revision when old.p is NULL. */
int tally_cas(struct tally *t, struct tally_bytes key, struct tally_bytes old,
    uint64_t old_revision, struct tally_bytes value, uint64_t *out_revision,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int tally_cad(struct tally *t, struct tally_bytes key, struct tally_bytes old,
    uint64_t old_revision, uint64_t *out_revision,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int tally_bump(struct tally *t, struct tally_bytes key, int64_t by,
    int64_t *out_value, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- events, and changes as they happen */

/* Each line is an event, JSON or not. out_sequence: of the last one. */
int tally_publish(struct tally *t, const char *topic, struct tally_bytes lines,
    uint64_t *out_sequence, struct tally_errmsg *msg) TALLY_MUST_CHECK;

struct tally_line {
	struct tally_bytes text; /* a JSON object, see API.md, watch and
				    events/subscribe */
	const char *op; /* its "op": of a change set, delete and so on; of
			   both progress and lost; NULL: an event */
};
struct tally_follow {
	const char *topic;         /* whose events; NULL: changes of keys ... */
	struct tally_bytes prefix; /* ... that begin so */
	bool has_from;             /* else from now on */
	uint64_t from; /* what comes after this sequence number, or revision.
			  Rises with each line: who stores it goes on there
			  another day. Of keys the changes of the last
			  transaction may then come once more */
	/* Both are valid during the call; what it returns but 0 ends it. */
	int (*on_line)(const struct tally_line *line, void *arg);
	void *arg;
};
/* Until on_line ends it: over restarts of the daemon, and at another node when
 * one goes away. Returns what on_line has, TALLY_ERANGE if changes of keys are
 * no longer kept (read the state again), or why it could not begin: a->error
 * has the words. */
int tally_follow(struct tally *t, struct tally_follow *f,
    struct tally_response *a) TALLY_MUST_CHECK;

#endif
