/* SPDX-License-Identifier: Apache-2.0
 *
 * This node's audit trail: its life cycle, its anchor, and the events that do
 * not belong to a request. API thread only.
 */
#ifndef TALLY_DAEMON_SERVICE_AUDIT_NODE_H
#define TALLY_DAEMON_SERVICE_AUDIT_NODE_H

#include "audit/audit.h"
#include "daemon/service/host.h"

/* Must be added after the services that write to the trail. */
extern const struct service audit_node_service;

/* Return the trail, or NULL if auditing is disabled. */
struct audit *audit_node_trail(struct host *h);
/* Record the settings that have changed since the last call. */
void audit_node_settings(struct host *h);

#endif
