/* SPDX-License-Identifier: Apache-2.0
 *
 * Validation of the request headers that the API defines.
 */
#ifndef TALLY_DAEMON_API_HEADERS_H
#define TALLY_DAEMON_API_HEADERS_H

#include "daemon/api/request.h"

/* Fill r->headers. Fails with TALLY_EINVAL for a header that is malformed or
 * repeated, a condition that the operation does not support, or an unknown
 * X-Tally header. Valid headers are decoded even then. */
int headers_decode(struct request *r) TALLY_MUST_CHECK;

#endif
