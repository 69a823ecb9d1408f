/* SPDX-License-Identifier: Apache-2.0
 *
 * Replicates the commands of requests and delivers their results.
 */
#ifndef TALLY_DAEMON_API_PROPOSE_H
#define TALLY_DAEMON_API_PROPOSE_H

#include "daemon/api/request.h"

/* Return the mode of a new entry for which the client has given none: 0666, or
 * 0777 for a directory, less its umask. */
uint32_t propose_default_mode(const struct request *r, enum tally_kind kind);

extern const struct service propose_service;

/* Responds to a successful command. Returns like a handler. */
typedef int (*propose_done_fn)(
    struct request *r, const struct cmd_result *result);

/* Copy what concerns the target entry from the request to cmd: its path, the
 * preconditions, and the owner and mode of a new entry. The type of cmd must be
 * set. */
void propose_set_target(const struct request *r, struct cmd *cmd);

/* Set the members of caller that the history records as the author. They live
 * as long as the request. propose does this itself. */
void propose_set_author(struct request *r, struct cmd_caller *caller);

/* Return the value for cmd.idem, which may be empty and lives as long as r. The
 * state machine scopes it to the API key, so the "id" of a user who shares that
 * key through a mount is hashed with the user's number. */
struct tally_bytes propose_idempotency_key(struct request *r);

/* Propose cmd, which is copied. For an operation of kind OP_WRITE, it gets the
 * request's idempotency key and fence. Unless cmd names a tenant, it runs in
 * the request's tenant and namespace and with the client's rights.
 *
 * On success, on_done is called later if the command succeeds. If it fails, or
 * has no result within 10 s, the error is sent to the client instead. */
int propose(struct request *r, struct cmd *cmd,
    propose_done_fn on_done) TALLY_MUST_CHECK;
/* Call propose_set_target and then propose. */
int propose_on_target(struct request *r, struct cmd *cmd,
    propose_done_fn on_done) TALLY_MUST_CHECK;
/* Add the `revision` argument as a precondition. Fails with TALLY_EINVAL if the
 * request also has If-Match. */
int propose_expect_revision(
    struct request *r, struct cmd *cmd, uint64_t revision) TALLY_MUST_CHECK;

/* Describe why p has failed in the response, and return p->err. */
int propose_fail(struct request *r, const struct proposal *p);
/* Describe the quota that result reports in the response, and return
 * TALLY_EQUOTA. */
int propose_fail_quota(struct request *r, const struct cmd_result *result);

/* Common completion callbacks. */

/* Send {revision, version}, continuing the object if r->out has begun one. */
int reply_revision(struct request *r, const struct cmd_result *result);
/* Send the attributes of the entry. */
int reply_result_attr(struct request *r, const struct cmd_result *result);

#endif
