/* SPDX-License-Identifier: Apache-2.0
 *
 * The handlers of all operations, declared from the operation table, and the
 * services that they use. daemon/api/request.h describes their contract.
 */
#ifndef TALLY_DAEMON_HANDLERS_HANDLERS_H
#define TALLY_DAEMON_HANDLERS_HANDLERS_H

#include "daemon/api/api.h"
#include "daemon/api/propose.h"
#include "daemon/api/reply.h"

#define OP(name, ...)                                                          \
	int handle_##name(struct request *r, const struct name##_args *a);
#define OP_NO_ARGS(name, ...) int handle_##name(struct request *r);
#define OP_LIKE(name, base, ...)
#define SCHEMA(name, args)
#include "wire/api/op_table.h"

/* Append the metrics of the mirrors to the response. A mount shows one page to
 * all its users, so only listen.metrics names prefixes that some user cannot
 * list; elsewhere their mirrors are counted without labels. */
void rollout_put_metrics(struct request *r, struct store_txn *t);

extern const struct service backup_data_service;
extern const struct service control_service;
extern const struct service download_service;
extern const struct service dump_service;
extern const struct service load_service;
extern const struct service lock_wait_service;
extern const struct service logs_service;
extern const struct service maintenance_service;
extern const struct service metrics_port_service;
extern const struct service scan_service;
extern const struct service stream_service;
extern const struct service tenant_service;
extern const struct service undo_service;
extern const struct service upload_service;

/* Start j in the backup service and take a reference to r, which j->done must
 * drop. API thread. */
int backup_submit(struct request *r, struct job *j) TALLY_MUST_CHECK;
/* Close the backups that earlier downloads have left open. API thread. */
void backup_data_forget(struct host *h);

/* All of the above, for api_new. */
extern const struct api_features handlers_features;

#endif
