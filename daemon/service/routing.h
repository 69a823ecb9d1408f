/* SPDX-License-Identifier: Apache-2.0
 *
 * The server's half of client failover: headers that identify the cluster and
 * the process, and a filter that refuses requests which should go to another
 * node. doc/API.md specifies the headers, and src/client/client_cluster.c is
 * the other half. API thread only.
 */
#ifndef TALLY_DAEMON_SERVICE_ROUTING_H
#define TALLY_DAEMON_SERVICE_ROUTING_H

#include "daemon/service/host.h"

struct routing;

/* Install the headers and the filter in h->http, once h has its parts. Free the
 * result only after the server has stopped. */
struct routing *routing_new(struct host *h);
void routing_free(struct routing *r);
/* Reevaluate the node's health. Call several times a second. */
void routing_tick(struct routing *r);

#endif
