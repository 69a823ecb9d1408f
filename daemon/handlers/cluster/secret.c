// SPDX-License-Identifier: Apache-2.0
/* Rotation of the cluster secret. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <sodium.h>

#include "daemon/api/audit.h"
#include "daemon/cluster/rotation.h"

/* In the arena of its request. */
struct secret_change {
	struct rotation_job job;
	struct task done;
	struct request *request;
	bool is_emergency;
};

static void erase(struct request *r)
{
	struct secret_change *c = r->context;

	sodium_memzero(&c->job.state, sizeof(c->job.state));
}

static const char *outcome(const struct secret_change *c)
{
	if (!c->request->host->parts.rotation)
		return "all API keys are revoked; this node has no peers, and so no cluster secret";
	if (c->is_emergency && c->job.nmissing)
		return "the secret is rotated and all API keys are revoked; "
		       "the missing members are locked out until you give them DATA_DIR/secret of this node and restart them";
	if (c->is_emergency)
		return "the secret is rotated and all API keys are revoked; "
		       "new nodes need DATA_DIR/secret of this node";
	return c->job.is_complete
		   ? "the secret is rotated; new nodes need DATA_DIR/secret of this node"
		   : "the new secret is in use; "
		     "the previous one is accepted until the missing members have returned or been removed";
}

static int respond(const struct secret_change *c)
{
	struct request *r = c->request;

	json_bool(reply_begin(r), "complete", c->job.is_complete);
	json_array(&r->json, "missing");
	for (unsigned i = 0; i < c->job.nmissing; i++)
		json_str(&r->json, NULL, c->job.missing[i]);
	json_end(&r->json);
	json_str(&r->json, "message", outcome(c));
	return reply_json_line(r);
}

static int fail(const struct secret_change *c, int err, const char *text)
{
	return request_fail(c->request, err, "%s%s",
	    c->is_emergency ? "all API keys are revoked, but " : "", text);
}

static void on_rotated(struct task *task)
{
	struct secret_change *c = list_of(task, struct secret_change, done);
	struct host *h = c->request->host;
	struct json_writer *line =
	    audit_event_begin(c->request, "secret_rotation");

	if (line) {
		json_bool(line, "emergency", c->is_emergency);
		if (c->job.err)
			json_str(line, "code", tally_err_name(c->job.err));
		audit_event_end(c->request);
	}
	request_finish(c->request,
	    c->job.err ? fail(c, c->job.err, c->job.msg.text) : respond(c));
	host_job_end(h);
}

/* Runs on the rotation thread. */
static void on_job_done(struct rotation_job *job)
{
	struct secret_change *c = list_of(job, struct secret_change, job);

	host_post(c->request->host, &c->done);
}

static int rotate(struct request *r, const struct cmd_result *revocation)
{
	struct secret_change *c = r->context;

	(void)revocation;
	c->job.is_complete = true;
	if (!r->host->parts.rotation)
		return respond(c);
	if (http_server_draining(r->host->http))
		return fail(c, TALLY_EAGAIN, "this node is stopping");
	if (!rotation_submit(r->host->parts.rotation, &c->job))
		return fail(
		    c, TALLY_EMEMBER, "another rotation is in progress");
	(void)request_ref(r);
	host_job_begin(r->host);
	return 0;
}

static int choose_secret(struct request *r, const struct rotate_secret_args *a,
    struct keyring_state *out)
{
	char text[SECRET_RANDOM_LEN + 1];
	int err;

	secret_generate(text);
	err = keyring_set_secret(
	    out, tally_bytes_str(a->has_secret ? a->secret : text), &r->msg);
	sodium_memzero(text, sizeof(text));
	return err;
}

int handle_rotate_secret(struct request *r, const struct rotate_secret_args *a)
{
	struct cmd revoke_all = {.type = CMD_LIMITS,
	    .limits.revokes = true,
	    .space = TALLY_SPACE_AUTH,
	    .tenant = tally_bytes_str(KEY_STORE_TENANT)};
	struct secret_change *c = arena_alloc(&r->arena, sizeof(*c));
	int err;

	if (!r->host->parts.rotation && (!a->emergency || a->has_secret))
		return request_fail(r, TALLY_EMEMBER,
		    "this node has no peers, and so no cluster secret; "
		    "to replace API keys, see `tally help key revoke`");
	c->request = r;
	c->done.run = on_rotated;
	c->job.on_done = on_job_done;
	c->job.state.is_emergency = c->is_emergency = a->emergency;
	r->context = c;
	r->on_free = erase;
	err = choose_secret(r, a, &c->job.state);
	if (err)
		return err;
	return a->emergency ? propose(r, &revoke_all, rotate) : rotate(r, NULL);
}
