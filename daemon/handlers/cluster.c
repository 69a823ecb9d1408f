// SPDX-License-Identifier: Apache-2.0
/* /readyz, /status and /cluster. daemon/service/status.h builds the results. */
#include <config.h>

#include "daemon/api/api_priv.h"

const char *api_starting(struct api *a)
{
	return status_refusal(a->status);
}

void api_look_at_self(struct api *a)
{
	a->out_of_service = status_refusal(a->status);
}

size_t api_members(struct api *a, struct peer_info out[MSG_MEMBERS_MAX])
{
	return status_members(a->status, out);
}

void api_ready(struct api *a, struct http_req *req, const struct api_in *in)
{
	const char *reason = status_unready(a->status);

	if (reason)
		api_reply_err(a, req, TALLY_EAGAIN, reason);
	else
		api_health(a, req, in);
}

static void cluster_reply(
    struct api *a, struct http_req *req, struct tally_buf *out)
{
	if (out->err)
		api_reply_err(a, req, out->err, NULL);
	else
		api_reply_json(a, req, 200, tally_buf_bytes(out));
	tally_buf_fini(out);
}

void api_status(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct store_txn *t = NULL;
	struct tally_buf out;
	int err = a->node ? api_reader(a, in->target_index, &t) : 0;

	if (err) {
		api_reply_err(a, req, err, NULL);
		return;
	}
	tally_buf_init(&out, API_ANSWER_MAX);
	status_put_node(a->status, t, &out);
	cluster_reply(a, req, &out);
}

void api_cluster(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_buf out;

	(void)in;
	if (!a->node) {
		api_reply_err(a, req, TALLY_EAGAIN, api_starting(a));
		return;
	}
	tally_buf_init(&out, API_ANSWER_MAX);
	status_put_cluster(a->status, &out);
	cluster_reply(a, req, &out);
}
