/* SPDX-License-Identifier: Apache-2.0
 *
 * Decisions that a node takes at startup: how to begin, and what to call
 * itself.
 */
#ifndef TALLY_DAEMON_SERVICE_STARTUP_H
#define TALLY_DAEMON_SERVICE_STARTUP_H

#include <uv.h>

#include "daemon/conf/keyring.h"
#include "daemon/repair/inspect.h"
#include "daemon/service/startup_policy.h"
#include "daemon/transport/transport.h"
#include "store/store.h"

/* Choose how to start. saved is DIR/peers. Fails with TALLY_EMEMBER if the
 * configuration does not suit the data directory. */
int startup_plan(const struct conf *c, const struct inspection *inspection,
    const struct peer_saved *saved, enum startup_plan *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Record in the data directory that another node has taken over, so that
 * startup_plan fails from now on. msg explains that. Blocks. */
void startup_mark_taken_over(const struct conf *c, struct tally_errmsg *msg);
/* Read the store's ancestry. Fails with TALLY_EMEMBER if cluster_id is set, and
 * is neither the store's cluster nor one of its ancestors. */
int startup_check_cluster(const struct conf *c, struct store *store,
    struct store_ancestry *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Choose the advertised address for the peer port. With ":PORT", peers use the
 * source address of this node's connections as the host. */
void startup_advertise(
    const struct conf *c, unsigned port, char out[TRANSPORT_ADDRESS_MAX]);
/* Choose the node's name. The default is the first label of the host name,
 * followed by the peer port unless that is 0. */
void startup_name(
    const struct conf *c, unsigned port, char out[MSG_NAME_MAX + 1]);

/* Wait briefly for a secret file that the first node, started at the same
 * moment, may be about to create. */
void startup_wait_for_secret(const char *file);
/* Load the cluster secret and the keyring, for keyring_free, and
 * erase the secret from c. member is the inspection's. */
int startup_load_secrets(struct conf *c, const struct peer_saved *member,
    bool check_only, struct keyring **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Run the checks of a start without creating anything. If they pass, print the
 * effective configuration. */
int startup_check(struct conf *c, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Set the size of libuv's pool. This changes the environment, so call it before
 * any thread is created. */
void startup_size_thread_pool(unsigned threads);
/* Start libuv's thread pool with threads named "libuv-worker". Call on the main
 * thread, before anything else uses the pool. */
void startup_thread_pool(uv_loop_t *loop);

#endif
