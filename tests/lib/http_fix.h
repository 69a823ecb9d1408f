/* SPDX-License-Identifier: Apache-2.0
 *
 * An HTTP server on a Unix socket and raw clients, in a single thread. Waiting
 * runs the event loop and moves the clock, which is otherwise frozen, so tests
 * do not depend on timing. Routes:
 *
 *     /key         immediate response
 *     /put         "LENGTH SUM" of the body, one loop iteration later
 *     /hold        completed by fix_release()
 *     /big?size=N  N bytes
 *     /stream?n=N  N parts of FIX_PART bytes, chunked (/length: fixed size)
 *     /feed        a stream that the test writes to
 *     /echo        a description of the request
 *     /take        streams the body with a pause; returns its length
 *     /refuse      404 from on_head
 *     /fail        405 with special characters (?bad=1: invalid UTF-8)
 */
#ifndef TALLY_TESTS_HTTP_FIX_H
#define TALLY_TESTS_HTTP_FIX_H

#include <stddef.h>
#include <stdint.h>

#include "base/buf.h"
#include "daemon/http/http.h"

enum {
	FIX_BODY_MAX = 60000,
	FIX_PART = 10000,
	FIX_HELD_MAX = 64,
	FIX_TAKE_MAX = 4 << 20, /* limit for /take */
	FIX_PAUSE_MS = 60,
	FIX_DEADLINE_MS = 20000, /* a test that waits this long has failed */
};

struct fix {
	uv_loop_t loop;
	uv_timer_t later; /* completes the requests in `due` */
	struct http_server *server;
	char *dir;
	char path[100];
	struct http_req *due[FIX_HELD_MAX];
	unsigned n_due;
	struct http_req *held[FIX_HELD_MAX]; /* /hold and /feed */
	unsigned n_held;
	unsigned parts; /* remaining for /stream and /length */
	unsigned n_writable;
	size_t most_queued;
	unsigned n_gone;
	unsigned n_drained;
	struct http_peer last_peer;
	uv_timer_t resume;
	struct http_req *paused;
	size_t taken;        /* body bytes received by /take */
	size_t taken_paused; /* those received while paused */
};

/* Start the server. limits may be NULL for the defaults. */
void fix_open(struct fix *f, const struct http_opts *limits);
/* Drains, and fails the test if anything is left over. */
void fix_close(struct fix *f);
/* Advance the clock by a millisecond, and run one loop iteration. */
void fix_turn(struct fix *f);
/* Complete the held requests with 200 "held". */
void fix_release(struct fix *f);
void fix_drain(struct fix *f, unsigned hard_ms);

struct peer {
	struct fix *f;
	int fd;
	struct tally_buf in;
	bool is_eof;      /* or reset */
	const char *what; /* test name for failure messages */
};

void peer_open(struct peer *p, struct fix *f);
void peer_close(struct peer *p);
/* Send all data while running the loop. A closed connection is not an error. */
void peer_send(struct peer *p, const void *data, size_t len);
void peer_send_str(struct peer *p, const char *s);
/* Likewise, in pieces separated by loop iterations. */
void peer_send_slowly(
    struct peer *p, const void *data, size_t len, size_t piece);
/* Read available input without waiting. */
void peer_read(struct peer *p);
/* Run the loop until the server has closed. */
void peer_expect_eof(struct peer *p);

struct response {
	int status;
	struct tally_buf head; /* NUL-terminated */
	struct tally_buf body;
};

/* Wait for the next response; returns false if the server closes first. */
bool cluster_reply(struct peer *p, bool of_head_request, struct response *out);
void response_fini(struct response *a);
/* Expect this status, and this body unless NULL. */
void peer_expect(struct peer *p, int status, const char *body);
/* Return the value of a response header, or NULL. */
const char *response_header(const struct response *a, const char *name);

#endif
