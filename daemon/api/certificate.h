/* SPDX-License-Identifier: Apache-2.0
 *
 * The certificate of the HTTPS listeners. API thread only.
 */
#ifndef TALLY_DAEMON_API_CERTIFICATE_H
#define TALLY_DAEMON_API_CERTIFICATE_H

#include "daemon/service/host.h"

extern const struct service certificate_service;

/* Load tls.cert and tls.key of next for future connections, unless clients of
 * the present certificate would refuse them. The present ones remain after an
 * error, which is TALLY_EINVAL or TALLY_ENOMEM. */
int certificate_load(struct host *h, const struct conf *next,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
