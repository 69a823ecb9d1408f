/* SPDX-License-Identifier: Apache-2.0
 *
 * The service that maintains the 30-day history (daemon/metrics/trend.h) in
 * DIR/metrics.csv. It saves the file every ten minutes and at shutdown. A crash
 * loses the counts since then. API thread only.
 */
#ifndef TALLY_DAEMON_STATUS_TREND_FILE_H
#define TALLY_DAEMON_STATUS_TREND_FILE_H

#include "daemon/service/host.h"

extern const struct service trend_service;

/* Append the history as CSV. */
void trend_file_render(struct host *h, struct tally_buf *out);

#endif
