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
extern const struct service audit_overrun_service;

/* Return the local user to whom the trail attributes a request: the one that
 * root or the daemon's user has named on the socket, or else the client's. */
uint32_t audit_user(const struct request *r);

/* Copy what audit_change needs from cmd into the request's arena. The type and
 * namespace are always copied. */
void audit_summarize(struct request *r, const struct cmd *cmd, struct cmd *out);
/* Record the effects of a successful command. */
void audit_change(struct request *r, const struct cmd *summary,
    const struct cmd_result *result);
/* Record an authorized request, if it is of interest. */
void audit_request(struct request *r);
/* Record a read by inode number, once r->view.path has been resolved. */
void audit_resolved(const struct request *r);
/* Record the failure of a request, if it was an administrative action. */
void audit_failure(const struct request *r, int err);
/* Begin a line that identifies the client, or return NULL if auditing is
 * disabled. Add members, and then call audit_event_end. */
struct json_writer *audit_event_begin(
    const struct request *r, const char *event);
void audit_event_end(const struct request *r);
/* Record a refusal with TALLY_EAUTH, TALLY_EPERM or TALLY_EACCES. */
void audit_refusal(struct request *r, int err);

/* --- Private to the audit*.c files */

/* Append the decoded arguments as a JSON object of at most about 5 KiB, without
 * values or secrets. */
void audit_describe_arguments(const struct request *r, struct tally_buf *out);
/* Attribute bytes of the trail to the client of r. */
void audit_overrun_charge(const struct request *r, size_t bytes);

#endif
