/* SPDX-License-Identifier: Apache-2.0
 *
 * The first log entry of a cluster stores its format. The leader of a new or
 * restored cluster therefore writes one without waiting for a client. Otherwise
 * a later release could select its own format, and prevent a rollback.
 */
#ifndef TALLY_DAEMON_SERVICE_FORMAT_H
#define TALLY_DAEMON_SERVICE_FORMAT_H

#include "daemon/service/host.h"

extern const struct service format_service;

#endif
