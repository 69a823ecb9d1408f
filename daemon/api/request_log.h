/* SPDX-License-Identifier: Apache-2.0
 *
 * The records of requests in the access, slow and security logs. They identify
 * the client and the entry, but never contain a query, a body or an error text,
 * any of which could hold a secret or a value. API thread only.
 */
#ifndef TALLY_DAEMON_API_REQUEST_LOG_H
#define TALLY_DAEMON_API_REQUEST_LOG_H

#include "daemon/api/request.h"

/* Write the access and slow records of a request that is about to be freed. */
void request_log_end(const struct request *r);
/* Log a request that has received its response without reaching a handler. */
void request_log_unrouted(struct host *h, struct http_req *req);
/* Likewise, if only its client and the status of the response are known. */
void request_log_unparsed(
    struct host *h, const struct http_peer *peer, int status);
/* Write to the security log. event and message must be string constants. Each
 * event is logged ten times per second at most; its next record has the number
 * of those that were suppressed. */
void request_log_security(const struct request *r, enum tally_log_level level,
    const char *event, const char *message);

#endif
