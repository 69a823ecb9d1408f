/* SPDX-License-Identifier: Apache-2.0
 *
 * Transport test fixture: loopback endpoints that record what they receive. One
 * lock protects all of them, and every wait has a deadline.
 */
#ifndef TALLY_TESTS_LIB_TRANSPORT_FIX_H
#define TALLY_TESTS_LIB_TRANSPORT_FIX_H

#include "daemon/transport/transport.h"

#include <openssl/ssl.h>

#include "lib/run.h"
#include "daemon/metrics/metrics.h"

enum { FIX_FDS_MAX = 64, FIX_HELD_MAX = 8192, FIX_WAIT_S = 60 };

/* Request types and how the fixture handles them. */
enum fix_type {
	FIX_ECHO = 1,  /* echoed immediately */
	FIX_HOLD = 2,  /* held until the test replies */
	FIX_REFUSE = 3 /* TALLY_EMEMBER and a text */
};

struct fix_end {
	struct transport *l;
	uint64_t id;
	char address[64]; /* of its listener */
	struct transport_opts opts;
	/* under the lock */
	int fds[FIX_FDS_MAX]; /* streams that peers opened */
	uint64_t fd_ids[FIX_FDS_MAX];
	unsigned nfds;
	struct transport_req *held[FIX_HELD_MAX];
	unsigned nheld;
	unsigned nreqs; /* of any type */
	uint64_t last_peer;
	bool last_guest;
	char last_from[TRANSPORT_ADDRESS_MAX];
};

/* The result of a call or of opening a stream. */
struct fix_wait {
	bool done;
	int err; /* or the descriptor */
	uint8_t *body;
	size_t len;
	unsigned times;
};

extern uint8_t fix_secret[32];
extern uint8_t fix_cluster[16];

/* Start an endpoint with this id; port 0 selects a free port. */
void fix_start(struct fix_end *e, uint64_t id, unsigned port);
/* Start an endpoint from e->opts, in which only id is required. */
void fix_start_with(struct fix_end *e);
void fix_stop(struct fix_end *e);
/* Give e the address of peer. */
void fix_know(struct fix_end *e, const struct fix_end *peer);

/* Start endpoints 1 and 2 and exchange their addresses. */
void fix_two(struct fix_end *a, struct fix_end *b);
void fix_two_end(struct fix_end *a, struct fix_end *b);

void fix_lock(void);
void fix_unlock(void);
void fix_wake(void);
/* Wait for cond(arg), which is evaluated under the lock. */
void fix_until(bool (*cond)(void *arg), void *arg, const char *what);

void on_fix_answer(int err, struct tally_bytes body, void *wait);
void on_fix_open(int fd_or_err, void *wait);
void fix_await(struct fix_wait *w);
void fix_wait_fini(struct fix_wait *w);
/* Start a call; *w is set on completion. */
void fix_begin(struct fix_end *e, uint64_t id, uint16_t type, const void *body,
    size_t len, unsigned timeout_ms, struct fix_wait *w);
/* Return true if the response equals text. */
bool fix_says(const struct fix_wait *w, const char *text);
/* Make a call and return its error. Release *w with fix_wait_fini(). */
int fix_call(struct fix_end *e, uint64_t id, uint16_t type, const void *body,
    size_t len, struct fix_wait *w);
/* Open a stream from e to peer and return both descriptors. */
void fix_open(
    struct fix_end *e, struct fix_end *peer, int *out_here, int *out_there);
/* Wait until the peer thread has processed its queue. */
void fix_settle(struct fix_end *e);
void fix_await_held(struct fix_end *e, unsigned n);
void fix_await_fds(struct fix_end *e, unsigned n);
/* Echo all held requests, or only the last. */
void fix_answer_held(struct fix_end *e);
bool fix_answer_one(struct fix_end *e);
/* Poll until a metric has this value. */
void fix_await_metric(enum metric m, uint64_t value);

/* Raise the descriptor limit. */
void fix_many_fds(void);
unsigned fix_count_fds(void);
/* A plain connection to e's port. */
int fix_connect(const struct fix_end *e);
void fix_connect_with(int fd, const struct fix_end *e);
/* Create a listener that never accepts, and report its address. */
int fix_listen(char *address, size_t size);
/* A connection that the test drives by hand, following doc/dev/FORMAT.md. */
struct fix_node {
	int fd;
	SSL *ssl;
	struct hello hello; /* to send */
};
/* Prepare a connection, but send nothing. */
void fix_node_connect(struct fix_node *n, const struct fix_end *e, uint64_t id,
    enum channel channel);
/* Likewise, and complete the TLS handshake. */
void fix_node_begin(struct fix_node *n, const struct fix_end *e, uint64_t id,
    enum channel channel);
/* Exchange hellos and return the status of the response. */
enum hello_status fix_node_greet(struct fix_node *n);
/* Call the previous two functions, expecting success. */
void fix_node_open(struct fix_node *n, const struct fix_end *e, uint64_t id,
    enum channel channel);
void fix_node_send(struct fix_node *n, const void *p, size_t len);
void fix_node_close(struct fix_node *n);
void fix_write(int fd, const void *p, size_t len);
void fix_read(int fd, void *p, size_t len);
/* Send a request; receive and discard a response. */
void fix_node_ask(struct fix_node *n, uint16_t type, uint64_t id,
    const void *body, size_t len);
void fix_node_take_answer(struct fix_node *n, struct message_head *out);
/* Read until end of file and return the byte count. */
size_t fix_read_to_end(int fd);

#endif
