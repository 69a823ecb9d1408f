/* SPDX-License-Identifier: Apache-2.0
 *
 * The method and target of a request, built from the operation table. Naming an
 * operation or an argument that the table lacks is a programming error, and
 * fails an assertion, so no fallback can hide it.
 */
#ifndef TALLY_FS_RPC_TARGET_H
#define TALLY_FS_RPC_TARGET_H

#include "client/client.h"
#include "wire/api/op.h"

struct remote_target {
	const struct op *op;
	struct tally_buf text;
};

/* Return the route of the operation with this name. The string is static. */
const char *remote_route(const char *op_name);

/* Begin the target of an operation. capture replaces the "{name}" of its route,
 * and must need no escaping; it is NULL for a route without one. */
void remote_target_init(
    struct remote_target *t, const char *op_name, const char *capture);
void remote_target_fini(struct remote_target *t);

/* Add an argument to the query. remote_target_option omits a value of 0. */
void remote_target_bytes(
    struct remote_target *t, const char *name, struct tally_bytes value);
void remote_target_text(
    struct remote_target *t, const char *name, const char *value);
void remote_target_u64(
    struct remote_target *t, const char *name, uint64_t value);
void remote_target_option(
    struct remote_target *t, const char *name, uint64_t value);

/* Finish the target, and return it. It is valid until remote_target_fini. */
const char *remote_target_finish(struct remote_target *t);
/* Likewise, but store it and the operation's method in request. */
void remote_target_apply(
    struct remote_target *t, struct tally_request *request);

#endif
