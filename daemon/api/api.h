/* SPDX-License-Identifier: Apache-2.0
 *
 * The H thread: requests in, answers out. One const row a route; each handler
 * gets the request's parameters parsed and copied (struct api_in), so that a
 * read that must wait for a revision can simply be run again.
 */
#ifndef TALLY_DAEMON_API_API_H
#define TALLY_DAEMON_API_API_H

#include <uv.h>

#include "daemon/apply/apply.h"
#include "daemon/blob/blob.h"
#include "daemon/conf/conf.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/consensus/node.h"
#include "daemon/cluster/peer.h"

struct api;

struct api_opts {
	uv_loop_t *loop; /* of the thread that runs everything here */
	struct store *store;
	const struct conf *conf;
	uint64_t node_id;
	/* Read the configuration again and append what came of it, as JSON. */
	int (*on_reload)(
	    void *arg, struct tally_buf *out, struct tally_errmsg *msg);
	/* Change one field of it. */
	int (*on_change)(void *arg, const char *name, const char *text,
	    struct tally_errmsg *msg);
	void *arg;
};

int api_new(
    const struct api_opts *opts, struct api **out, struct tally_errmsg *msg);
/* The rest of the node, once it runs; until then reads and writes answer 503.
 */
struct api_parts {
	struct apply *apply;
	struct node *node;
	struct peer *peer;     /* NULL: alone */
	struct snapshot *copy; /* likewise */
	struct blob *blob;
};
void api_connect(struct api *a, const struct api_parts *parts);
/* Certificate and key anew, for connections to come. */
int api_tls(struct api *a, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int api_listen(struct api *a, struct tally_errmsg *msg);
/* Not ready from now on; still serves. */
void api_stopping(struct api *a);
/* Finish what is under way, then call on_drained from the loop. */
void api_drain(struct api *a, void (*on_drained)(void *arg), void *arg);
void api_free(struct api *a);

/* For apply_opts, node_opts and peer_opts; any thread. arg is the struct api.
 * Proposals that are `direct` are done at once, the others on H. */
void api_on_results(struct proposal_batch *b, void *arg);
void api_on_visible(void *arg);
void api_on_failed(struct proposal *p, void *arg);
void api_on_state(void *arg);
/* For blob_opts. */
void api_blob_on_done(struct blob_job *j, void *arg);

#endif
