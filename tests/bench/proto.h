/* SPDX-License-Identifier: Apache-2.0
 *
 * Client protocols for TallyFS and etcd, so that one load generator
 * measures both. Writes are blocking, because requests fit in the socket
 * buffer.
 */
#ifndef TALLY_BENCH_PROTO_H
#define TALLY_BENCH_PROTO_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

enum {
	PROTO_VALUE_LEN = 100,
	PROTO_REQUEST_MAX = 65536,
	PROTO_BATCH = 100, /* keys per PROTO_FILL request */
	PROTO_IN = 65536,  /* size of the response buffer */
	PROTO_STREAMS = 1024,
};

enum proto_op {
	PROTO_SET,
	PROTO_GET,     /* linearizable */
	PROTO_LOCAL,   /* read the node's local state */
	PROTO_FILL,    /* set PROTO_BATCH consecutive keys */
	PROTO_SCATTER, /* set PROTO_BATCH keys in random order; TallyFS only */
	PROTO_COUNT_SET, /* set the counter */
	PROTO_COUNT_GET, /* read it from the node's local state */
	PROTO_PROBE_SET, /* in another directory */
	PROTO_PROBE_GET,
	PROTO_OPS
};

/* The value that PROTO_COUNT_SET writes. The request's key is the number. */
#define PROTO_COUNT_PREFIX "count="
#define PROTO_COUNT_FORMAT PROTO_COUNT_PREFIX "%09" PRIu64 ";"

struct proto_conn {
	int fd;
	struct ssl_st *tls; /* OpenSSL connection, or NULL */
	uint8_t in[PROTO_IN];
	size_t in_len;
	uint32_t stream;              /* last HTTP/2 stream ID */
	uint32_t bytes;               /* received since WINDOW_UPDATE */
	uint32_t data[PROTO_STREAMS]; /* streams that received a message */
};

struct proto {
	const char *name;
	bool is_wide; /* supports concurrent requests per connection */
	/* Optional: send the connection preface. Returns false on error. */
	bool (*greet)(struct proto_conn *c);
	/* Encode a request into out and return its length. The ID identifies
	 * its response. */
	size_t (*request)(struct proto_conn *c, enum proto_op op, uint64_t key,
	    uint8_t out[PROTO_REQUEST_MAX], uint32_t *out_id);
	/* Consume one response. Returns false if it is incomplete. */
	bool (*take)(struct proto_conn *c, uint32_t *out_id, bool *out_ok);
};

/* Return the named protocol, or NULL. */
const struct proto *proto_find(const char *name);
/* Connect to a socket path or HOST:PORT. Returns a descriptor, or -1 with errno
 * set. A nonblocking connection may still be in progress. */
int proto_connect(const char *address, bool is_nonblocking);
/* Connect c. The prefix "tls:" selects TLS without certificate verification.
 * Returns false with errno set on error. */
bool proto_open(struct proto_conn *c, const char *address);
bool proto_write(struct proto_conn *c, const void *p, size_t len);
/* Append available input to c->in. Returns as read(2) does. */
ssize_t proto_read(struct proto_conn *c);
/* Copy element n, modulo the length, of a comma-separated list. */
void proto_address(const char *list, unsigned n, char out[256]);
/* Discard the first len bytes of c->in. */
void proto_drop(struct proto_conn *c, size_t len);
extern const char proto_value[PROTO_VALUE_LEN + 1];

extern const struct proto proto_etcd; /* proto_etcd.c */

#endif
