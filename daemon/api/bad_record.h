/* SPDX-License-Identifier: Apache-2.0
 *
 * What a request gets if it needs a bad record (daemon/repair/record.h). While
 * another member may supply the record, the error is TALLY_EAGAIN, so that the
 * client retries. Once it is lost, the error is TALLY_ECORRUPT. API thread
 * only.
 */
#ifndef TALLY_DAEMON_API_BAD_RECORD_H
#define TALLY_DAEMON_API_BAD_RECORD_H

#include "daemon/api/request.h"

/* Return true if the store has bad records, and all of them are lost. */
bool bad_record_all_lost(const struct host *h);
/* Return TALLY_ECORRUPT, and set the message for a lost record. */
int bad_record_fail_lost(struct request *r);
/* Return the error to report instead of err, and set its message. */
int bad_record_explain(struct request *r, int err);
/* Refuse a command whose target is known to be bad, unless it would cure it.
 * This spares the log an entry that would block the apply thread. */
int bad_record_check_write(struct request *r, const struct cmd *cmd);

#endif
