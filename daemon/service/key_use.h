/* SPDX-License-Identifier: Apache-2.0
 *
 * Records the last use of API keys in the store. API thread only.
 */
#ifndef TALLY_DAEMON_SERVICE_KEY_USE_H
#define TALLY_DAEMON_SERVICE_KEY_USE_H

#include "daemon/service/host.h"
#include "daemon/service/key_store.h"

extern const struct service key_use_service;

/* Replicate the present time as the last use of a root key, unless the stored
 * one is less than five minutes old. This is done in the background, at a
 * bounded rate; after a failure, a later use tries again. */
void key_use_record(struct host *h, const struct stored_key *key);

#endif
