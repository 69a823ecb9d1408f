/* SPDX-License-Identifier: Apache-2.0
 *
 * A minimal HTTP client with a hard deadline. libtally retries and fails over,
 * which would hide when each request was sent.
 */
#ifndef TALLY_TESTS_CLUSTER_TALK_H
#define TALLY_TESTS_CLUSTER_TALK_H

#include <stdint.h>

#include "base/buf.h"

enum { TALK_HEAD_MAX = 8192 };

/* Instead of an HTTP status. */
enum {
	TALK_NOT_SENT = -1, /* connection failed */
	TALK_LOST = -2,     /* sent, but no response */
};

struct talk {
	const char *path;
	int fd;               /* -1 = not connected */
	unsigned connections; /* connections opened so far */
};

struct talk_request {
	const char *method;
	const char *target;
	const char *headers; /* whole lines, or "" */
	const char *body;    /* or "" */
	unsigned deadline_ms;
};

struct talk_response {
	uint64_t revision;
	struct tally_buf body; /* NUL-terminated */
};

void talk_init(struct talk *t, const char *path);
void talk_close(struct talk *t);
/* Send a request and return its HTTP status or a TALK_* code. a->body must be
 * initialized and limits the response size. */
int talk(struct talk *t, const struct talk_request *r, struct talk_response *a);

#endif
