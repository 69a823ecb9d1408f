/* SPDX-License-Identifier: Apache-2.0
 *
 * A small HTTP server on a Unix socket and raw clients of it, all in one
 * thread: whoever waits runs the loop, so nothing depends on timing.
 *
 * Routes: /key a value at once; /put answers "LENGTH SUM" of the body a turn
 * of the loop later; /hold is answered by fix_release; /big?size=N; /stream
 * and /length?n=PARTS send parts of FIX_PART bytes when the queue is empty;
 * /feed begins a stream that the test feeds; /echo answers what it was asked;
 * /take takes its body as it comes, with a pause of FIX_PAUSE_MS, and answers
 * its length; /refuse answers 404 from its head; /fail 405 with an odd text,
 * /fail?bad=1 not UTF-8; anything else is 404.
 */
#ifndef TALLY_TESTS_HTTP_FIX_H
#define TALLY_TESTS_HTTP_FIX_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/buf.h"
#include "daemon/http/http.h"

enum {
	FIX_BODY_MAX = 60000,
	FIX_PART = 10000,
	FIX_HELD_MAX = 64,
	FIX_TAKE_MAX = 4 << 20, /* of /take */
	FIX_PAUSE_MS = 60,
	FIX_DEADLINE_MS = 20000, /* a test that waits this long has failed */
};

struct fix {
	uv_loop_t loop;
	uv_timer_t later; /* answers what waits in `due` */
	struct http_server *server;
	char *dir;
	char path[100];
	struct http_req *due[FIX_HELD_MAX];
	char due_text[FIX_HELD_MAX][64];
	unsigned n_due;
	struct http_req *held[FIX_HELD_MAX]; /* /hold and /feed */
	unsigned n_held;
	unsigned parts; /* of /stream and /length, still to send */
	unsigned n_writable;
	size_t most_queued;
	unsigned n_gone;
	unsigned n_drained;
	struct http_peer last_peer;
	uv_timer_t resume;
	struct http_req *paused;
	size_t taken;        /* of the body of /take */
	size_t taken_paused; /* of it, while it should have rested */
};

/* limits: the limits of http_opts, or NULL for the defaults. */
void fix_open(struct fix *f, const struct http_opts *limits);
/* Drains, and fails the test if anything is left over. */
void fix_close(struct fix *f);
/* One turn of the loop; waits for a moment if nothing happens. */
void fix_turn(struct fix *f);
/* Answer the held requests: 200 "held". */
void fix_release(struct fix *f);
void fix_drain(struct fix *f, unsigned hard_ms);

struct peer {
	struct fix *f;
	int fd;
	struct tally_buf in;
	bool is_eof;      /* or reset */
	const char *what; /* of the test; for messages */
};

void peer_open(struct peer *p, struct fix *f);
void peer_close(struct peer *p);
/* Send all, running the loop meanwhile; a peer that hung up is no failure. */
void peer_send(struct peer *p, const void *data, size_t len);
void peer_send_str(struct peer *p, const char *s);
/* The same in pieces, with turns of the loop in between. */
void peer_send_slowly(
    struct peer *p, const void *data, size_t len, size_t piece);
/* Read what is there, without waiting. */
void peer_read(struct peer *p);
/* Run the loop until the server has closed. */
void peer_expect_eof(struct peer *p);

struct answer {
	int status;
	struct tally_buf head; /* with a NUL behind it */
	struct tally_buf body;
};

/* The next answer, taken out of the input; false: the server has closed and
 * there is none. */
bool peer_reply(struct peer *p, bool of_head_request, struct answer *out);
void answer_fini(struct answer *a);
/* Expect this status, and this body unless NULL. */
void peer_expect(struct peer *p, int status, const char *body);
/* Value of a header line of an answer's head, or NULL. */
const char *answer_header(const struct answer *a, const char *name);

#endif
