/* SPDX-License-Identifier: Apache-2.0
 *
 * The lines of the audit trail that requests cause: changes, reads, downloads,
 * administrative and refused requests, and the addresses from which API keys
 * are used. The functions write nothing if auditing is disabled.
 */
#ifndef TALLY_DAEMON_API_AUDIT_H
#define TALLY_DAEMON_API_AUDIT_H

#include "daemon/api/request.h"

extern const struct service audit_service;

/* Copy what audit_change needs from cmd into the request's arena. The type and
 * namespace are always copied. */
void audit_summarize(struct request *r, const struct cmd *cmd, struct cmd *out);
/* Record the effects of a successful command. */
void audit_change(struct request *r, const struct cmd *summary,
    const struct cmd_result *result);
/* Record an authorized request, if it is of interest. */
void audit_request(struct request *r);
/* Begin a line that identifies the client, or return NULL if auditing is
 * disabled. Add members, and then call audit_event_end. */
struct json_writer *audit_event_begin(
    const struct request *r, const char *event);
void audit_event_end(const struct request *r);
/* Record a refusal with TALLY_EAUTH, TALLY_EPERM or TALLY_EACCES. */
void audit_refusal(struct request *r, int err);

#endif
