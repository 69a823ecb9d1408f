// SPDX-License-Identifier: Apache-2.0
/* Upgrades. A cluster writes its current log format, which the previous release
 * can read, until the operator finalizes the upgrade. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <stdio.h>

struct upgrade {
	struct peer_info members[MSG_MEMBERS_MAX];
	size_t count;
	uint32_t format; /* in use */
	uint32_t target; /* the newest that any member supports */
};

static bool is_reachable(const struct peer_info *m)
{
	return m->last_contact_ms >= 0 && m->last_contact_ms < PEER_LOST_MS;
}

static int upgrade_read(struct request *r, struct upgrade *u)
{
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	if (err)
		return err;
	u->count = host_members(r->host, u->members);
	u->format = apply_log_format(r->host->parts.apply);
	u->target = cmd_version_max();
	for (size_t i = 0; i < u->count; i++)
		if (u->members[i].format_max > u->target)
			u->target = u->members[i].format_max;
	return 0;
}

/* Return 0 if every member, voter or not, is known to support the target.
 * Otherwise return TALLY_EPRECOND, and name one that does not in msg. */
static int upgrade_check(const struct upgrade *u, struct tally_errmsg *msg)
{
	for (size_t i = 0; i < u->count; i++) {
		const struct peer_info *m = &u->members[i];

		if (!is_reachable(m))
			return tally_fail(msg, TALLY_EPRECOND,
			    "node %" PRIu64
			    " (%s) is unreachable, so its release is unknown; start or remove it before finalizing",
			    m->id, *m->name ? m->name : m->address);
		if (m->format_max < u->target)
			return tally_fail(msg, TALLY_EPRECOND,
			    "node %" PRIu64
			    " (%s) runs tallyd %s, which does not support format %" PRIu32
			    "; upgrade it before finalizing",
			    m->id, *m->name ? m->name : m->address, m->version,
			    u->target);
	}
	return 0;
}

static void put_member(struct json_writer *out, const struct peer_info *m)
{
	json_object(out, NULL);
	json_u64_str(out, "id", m->id);
	json_str(out, "name", m->name);
	json_str(out, "version", m->version);
	json_str(out, "status", peer_state_name(m->state));
	json_u64(out, "format_max", m->format_max);
	json_end(out);
}

int handle_upgrade_status(struct request *r)
{
	struct tally_errmsg next = {"there is no upgrade to finalize"};
	const char *state = "finalized";
	struct upgrade u;
	int err = upgrade_read(r, &u);

	if (err)
		return err;
	if (u.target > u.format && upgrade_check(&u, &next)) {
		state = "incomplete";
	} else if (u.target > u.format) {
		state = "ready";
		(void)snprintf(next.text, sizeof(next.text),
		    "all members support format %" PRIu32
		    "; run `tally upgrade finalize` once you no longer want to roll back",
		    u.target);
	}
	json_str(reply_begin(r), "state", state);
	json_u64(&r->json, "format", u.format);
	json_array(&r->json, "members");
	for (size_t i = 0; i < u.count; i++)
		put_member(&r->json, &u.members[i]);
	json_end(&r->json);
	json_str(&r->json, "message", next.text);
	return reply_json_line(r);
}

static int reply_format(struct request *r, uint32_t format, bool has_changed)
{
	json_str(reply_begin(r), "status", "ok");
	json_u64(&r->json, "format", format);
	json_strf(&r->json, "message",
	    "the cluster %s writes format %" PRIu32 "%s",
	    has_changed ? "now" : "already", format,
	    has_changed ? "; earlier releases can no longer run in it" : "");
	return reply_json_line(r);
}

static int on_finalized(struct request *r, const struct cmd_result *result)
{
	return reply_format(r, (uint32_t)result->number, true);
}

int handle_upgrade_finalize(struct request *r)
{
	struct cmd cmd = {.type = CMD_FORMAT};
	struct upgrade u;
	int err = upgrade_read(r, &u);

	if (!err)
		err = upgrade_check(&u, &r->msg);
	if (err)
		return err;
	if (u.target <= u.format)
		return reply_format(r, u.format, false);
	cmd.format.version = u.target;
	return propose(r, &cmd, on_finalized);
}
