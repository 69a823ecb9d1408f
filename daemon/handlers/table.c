// SPDX-License-Identifier: Apache-2.0
/* Binds the operation table to the handlers, and lists the services. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include "daemon/handlers/blob/chunk_grant.h"
#include "daemon/recovery/backups.h"
#include "daemon/service/key_use.h"
#include "daemon/service/format.h"
#include "daemon/service/voters.h"
#include "daemon/service/lease_expiry.h"
#include "daemon/recovery/past.h"
#include "daemon/recovery/restore.h"
#include "daemon/recovery/scheduler.h"
#include "daemon/service/subscribers.h"
#include "daemon/status/copies.h"
#include "daemon/status/history_alarm.h"
#include "daemon/status/status.h"
#include "daemon/status/trend_file.h"

#define OP(name, ...)                                                          \
	static int call_##name(struct request *r)                              \
	{                                                                      \
		return handle_##name(r, r->args.own);                          \
	}
#define OP_NO_ARGS(name, ...)                                                  \
	static int call_##name(struct request *r)                              \
	{                                                                      \
		return handle_##name(r);                                       \
	}
#define OP_LIKE(name, base, ...)
#define SCHEMA(name, args)
#include "wire/api/op_table.h"

#define OP(name, ...) call_##name,
#define OP_NO_ARGS(name, ...) call_##name,
#define OP_LIKE(name, base, ...) call_##base,
#define SCHEMA(name, args)
static int (*const handlers[])(struct request *r) = {
#include "wire/api/op_table.h"
};

static const struct service *const services[] = {
    &stream_service,
    &lock_wait_service,
    &upload_service,
    &download_service,
    &chunk_grant_service,
    &dump_service,
    &load_service,
    &location_service,
    &scheduler_service,
    &backup_service,
    &backup_data_service,
    &past_service,
    &scan_service,
    &logs_service,
    &maintenance_service,
    &backup_schedule_service,
    &restore_service,
    &undo_service,
    &tenant_service,
    &history_alarm_service,
    &status_service,
    &trend_service,
    &copies_service,
    &metrics_port_service,
    &control_service,
    &format_service,
    &voters_service,
    &lease_expiry_service,
    &subscribers_service,
    &key_use_service,
    NULL,
};

const struct api_features handlers_features = {handlers, services};
