/* SPDX-License-Identifier: Apache-2.0
 *
 * Reading a topic, for listings and subscriptions.
 */
#ifndef TALLY_DAEMON_HANDLERS_STREAM_EVENT_H
#define TALLY_DAEMON_HANDLERS_STREAM_EVENT_H

#include "daemon/handlers/handlers.h"

/* The sequence number of a reader whose topic does not exist yet. Unlike 0, it
 * stands for all events that the topic will have, retained or not. */
enum { EVENT_BEFORE_FIRST = 1 };

/* The place of a reader in the request's topic. */
struct event_reader {
	uint64_t sequence; /* of the last event that it has received */
	/* A reader of "all retained events" has not missed those that had
	 * expired between them when it began, at this position; otherwise 0. */
	uint64_t began;
};

/* Look up the request's topic in r->view. For a missing topic, *out is zeroed
 * and TALLY_ENOTFOUND is returned. */
int event_find_topic(
    struct request *r, struct query_topic *out) TALLY_MUST_CHECK;
/* Place a reader after the sequence number from, or before all retained events
 * if that is 0. Returns TALLY_ERANGE if it is in the future. */
int event_seek(struct request *r, const struct query_topic *topic,
    uint64_t from, struct event_reader *out) TALLY_MUST_CHECK;
/* Advance a reader over the events that come next but are no longer retained.
 * Its sequence number changes only if it has missed any. */
int event_skip_lost(struct request *r, const struct query_topic *topic,
    struct event_reader *reader) TALLY_MUST_CHECK;
/* Write the members of the notice that these events were missed. */
void event_put_lost(struct json_writer *out, uint64_t after, uint64_t oldest);
/* Write up to max events to r->json, and advance the reader. They become
 * elements if an array is open, and otherwise lines. Stops before lost events.
 * Returns TALLY_EINTR if there are more of either kind. */
int event_put(struct request *r, const struct query_topic *topic,
    struct event_reader *reader, uint64_t max) TALLY_MUST_CHECK;

#endif
