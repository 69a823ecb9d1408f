/* SPDX-License-Identifier: Apache-2.0
 *
 * On the leader, ends the lock sessions whose leases have run out.
 */
#ifndef TALLY_DAEMON_SERVICE_LEASE_EXPIRY_H
#define TALLY_DAEMON_SERVICE_LEASE_EXPIRY_H

#include "daemon/service/host.h"

extern const struct service lease_expiry_service;

#endif
