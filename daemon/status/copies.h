/* SPDX-License-Identifier: Apache-2.0
 *
 * Copies of the other members' samples, so that the charts can show what a
 * member did before it failed. Only a node that serves the web interface takes
 * them, and it holds them in memory. API thread only.
 */
#ifndef TALLY_DAEMON_STATUS_COPIES_H
#define TALLY_DAEMON_STATUS_COPIES_H

#include "base/json_writer.h"
#include "daemon/service/host.h"

extern const struct service copies_service;

/* Append the member "copies", with each member's newest samples, at most
 * `seconds` of them. They end a few seconds before its last contact. */
void copies_put_samples(
    struct host *h, uint64_t seconds, struct json_writer *w);
/* Return the 30-day history of a member as CSV, which may lack the last five
 * minutes, or nothing. It is valid until the caller returns to the loop. */
struct tally_bytes copies_trend(struct host *h, uint64_t id);

#endif
