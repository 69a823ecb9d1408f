/* SPDX-License-Identifier: Apache-2.0
 *
 * The space that one client has used and can still use, which a mount reports
 * to df(1). API thread only.
 */
#ifndef TALLY_DAEMON_STATUS_SPACE_H
#define TALLY_DAEMON_STATUS_SPACE_H

#include "base/json_writer.h"
#include "daemon/service/host.h"
#include "fsm/query.h"

struct space_client {
	struct query_limits limits; /* of its tenant */
	bool is_confined;           /* it may not see other tenants' usage */
	bool has_other_nodes;
};

/* Add the member "space" to the open object. Needs host_connect. */
void space_put(
    struct host *h, const struct space_client *c, struct json_writer *w);

#endif
