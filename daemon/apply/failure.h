/* SPDX-License-Identifier: Apache-2.0
 *
 * Reporting the command on which the apply thread fails; see "Failed commands"
 * in doc/dev/design/faults.md. Apply thread only, once that has started.
 */
#ifndef TALLY_DAEMON_APPLY_FAILURE_H
#define TALLY_DAEMON_APPLY_FAILURE_H

#include <stdint.h>

#include "base/bytes.h"

/* Enable the reports, and read the record of an earlier failure, or remove it
 * unless has_log. data_dir must remain valid. */
void failure_init(const char *data_dir, bool has_log);
/* Borrow entry until failure_end, and attribute this thread's crash to it. */
void failure_begin(uint64_t index, struct tally_bytes entry);
/* Take the result of fsm_apply. Ends the process if err is nonzero and the
 * machine does not explain it. */
void failure_end(int err);
/* Durably remove the record of a failure at or before index, or abort. */
void failure_clear(uint64_t index);

#endif
