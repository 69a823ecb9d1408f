/* SPDX-License-Identifier: Apache-2.0
 *
 * Reads with the argument `point`, which see a past state of the store.
 */
#ifndef TALLY_DAEMON_API_PAST_READ_H
#define TALLY_DAEMON_API_PAST_READ_H

#include "daemon/api/request.h"

/* Like read_barrier_run, but r->view shows the point once it is available. The
 * client's present role, tenant and prefix apply, with the modes of the past.
 */
int past_read_run(struct request *r) TALLY_MUST_CHECK;

#endif
