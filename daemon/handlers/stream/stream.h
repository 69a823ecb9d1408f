/* SPDX-License-Identifier: Apache-2.0
 *
 * Long-lived responses that follow the store: watches and subscriptions, as
 * chunked lines or WebSocket messages. A stream only remembers its position and
 * is refilled from the store, so a slow client costs no memory. All streams end
 * when the node no longer follows the cluster, because their silence would
 * claim that nothing changes. API thread only.
 */
#ifndef TALLY_DAEMON_HANDLERS_STREAM_STREAM_H
#define TALLY_DAEMON_HANDLERS_STREAM_STREAM_H

#include "daemon/handlers/handlers.h"
#include "daemon/http/websocket.h"
#include "daemon/service/feed.h"

enum { STREAM_SLICE = 512 }; /* changes or events per call of fill */

struct stream;

struct stream_ops {
	/* Append the next lines from request->view to request->out and advance
	 * feed.sent. Returns 0, TALLY_EINTR if more is available, or a store
	 * error. Sets is_ending if these are the last lines. */
	int (*fill)(struct stream *s);
	void (*put_progress)(struct stream *s);
};

/* Embedded in an object in the request's arena. */
struct stream {
	/* Set by the owner. */
	const struct stream_ops *ops;
	struct feed_reader feed; /* except run and tenant */
	uint64_t id;             /* for watch/progress; 0 = none */
	bool is_raw;             /* binary events instead of lines */
	bool is_ending;

	struct request *request;
	unsigned interval_ms; /* the next progress line is due within this */

	/* Private. */
	struct list node;
	struct list id_node;
	struct list timer_node;
	bool is_progress_due;
	uint64_t reported; /* by the last progress line */
	uint64_t
	    awaited; /* a progress line is due at this revision; 0 = none */
	struct ws *websocket;
	uint64_t progress_ms; /* 0 unless the client asked for progress */
	tally_msec sent_ms;
};

/* Begin the response, for the scope of r->view. The stream holds a reference to
 * r until it ends, which may be within this call. Fails with TALLY_EBUSY if
 * there are too many streams, with TALLY_EEXIST if the ID is in use, or as
 * request_check_following does. */
int stream_begin(
    struct stream *s, struct request *r, uint64_t progress_ms) TALLY_MUST_CHECK;
/* End the streams of r's tenant that have these ops,
 * and return their number. */
uint64_t stream_end_all(struct request *r, const struct stream_ops *ops);
/* Honor "Prefer: progress=FEED.FEED" in a read: have those of its client's
 * watches report their progress that are behind r->view. */
void stream_report_preferred(struct request *r);
/* Append the line that tells the client why a JSON stream ends. */
void stream_put_ended(struct stream *s, const char *reason);

#endif
