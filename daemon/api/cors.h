/* SPDX-License-Identifier: Apache-2.0
 *
 * Requests from web pages: the Origin check (RFC 6454) and cross-origin
 * resource sharing (Fetch standard, "CORS protocol"). API thread only.
 */
#ifndef TALLY_DAEMON_API_CORS_H
#define TALLY_DAEMON_API_CORS_H

#include "daemon/api/request.h"

/* Add the CORS response headers if cors_origins lists the request's origin.
 * Returns true if req was a preflight request, which then has its response. */
bool cors_on_head(const struct conf *conf, struct http_req *req);
/* Fail with TALLY_EPERM if the request has a foreign origin that cors_origins
 * does not list. */
int cors_check(struct request *r) TALLY_MUST_CHECK;

#endif
