/* SPDX-License-Identifier: Apache-2.0
 *
 * Fetching another member's dashboard (MSG_DASHBOARD) or 30-day history
 * (MSG_TREND), so that a client of one node can show them all. The member
 * renders the document, and this node passes it on unchanged.
 */
#ifndef TALLY_DAEMON_STATUS_RELAY_H
#define TALLY_DAEMON_STATUS_RELAY_H

#include "daemon/status/status.h"

/* text is the document, or on failure the reason. It is valid only during the
 * call. */
typedef void (*relay_fn)(int err, struct tally_bytes text, void *arg);

/* Request the dashboard of member id as JSON or, if extras is NULL, its history
 * as CSV. API thread of a node that has peers. cb runs there once, within five
 * seconds and never from within this call. */
void relay_fetch(struct host *h, uint64_t id,
    const struct status_extras *extras, relay_fn cb, void *arg);

/* Handle either request. Peer thread. */
void relay_on_request(struct host *h, struct transport_req *r);

#endif
