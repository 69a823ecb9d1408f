// SPDX-License-Identifier: Apache-2.0
/* Whether this node serves data, and which members its cluster has. */
#include <config.h>

#include "daemon/service/host.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "daemon/util/alarm.h"
#include "daemon/util/disk_watch.h"

const char host_removed[] =
    "this node is no longer a member of its cluster; "
    "to add it again, start it with a new data directory and --join";

const char host_spare[] = "this node is a spare and has no copy of the data";

const char host_awaits_standby[] =
    "this node has not reached its standby, which may have taken over; "
    "start the standby, or wait until 30 seconds after this node's start";

const char *host_refusal(struct host *h)
{
	const struct cluster_self self = cluster_self(h->parts.cluster);

	if (!h->parts.node && h->opts.wait == HOST_WAITS_FOR_OPERATOR)
		return "this node has acknowledged writes that its cluster has lost, so it has stopped serving; "
		       "see `tally doctor`";
	if (!h->parts.node && h->opts.wait == HOST_WAITS_FOR_REPAIR)
		return "this node's files are corrupt or missing, and it is waiting for its repair; "
		       "see `tally doctor`";
	if (!h->parts.node)
		return *h->opts.conf->join
			   ? "joining: the cluster has not admitted this node yet"
			   : "the node is starting";
	if (self.is_diverged)
		return "this node's state differs from that of the other members, so it has stopped serving; "
		       "see `tally doctor`";
	if (self.is_superseded)
		return "this node bootstrapped in place of a member of an older cluster, so it has stopped serving; "
		       "see `tally doctor`";
	if (self.is_forming)
		return "the new cluster is waiting for a majority of bootstrap_expect to join";
	return self.is_removed ? host_removed : NULL;
}

void host_set_draining(struct host *h, bool is_draining)
{
	h->is_draining = is_draining;
	if (h->parts.cluster)
		cluster_set_draining(h->parts.cluster, is_draining);
	if (is_draining)
		alarm_raise(ALARM_DRAINING, "an operator has drained the node");
	else
		alarm_clear(ALARM_DRAINING);
}

int host_check_readable(struct host *h, struct tally_errmsg *msg)
{
	const char *reason = host_refusal(h);

	if (!reason && cluster_self(h->parts.cluster).is_spare)
		reason = host_spare;
	return reason ? tally_fail(msg, TALLY_EAGAIN, "%s", reason) : 0;
}

int host_check_following(struct host *h, struct tally_errmsg *msg)
{
	const struct cluster_self self = cluster_self(h->parts.cluster);
	const int err = host_check_readable(h, msg);

	if (err)
		return self.is_removed || self.is_superseded ? TALLY_EMEMBER
							     : err;
	if (http_server_draining(h->http))
		return tally_fail(msg, TALLY_EAGAIN, "the daemon is stopping");
	if (self.is_cut_off)
		return tally_fail(msg, TALLY_EAGAIN,
		    "this node has lost contact with the leader, so it cannot report changes; "
		    "try again, or use another node");
	return 0;
}

int host_check_serving(struct host *h, int err, struct tally_errmsg *msg)
{
	const char *reason = host_refusal(h);

	return reason ? tally_fail(msg, err, "%s", reason) : 0;
}

const char *host_doubt(struct host *h)
{
	if (cluster_self(h->parts.cluster).awaits_standby)
		return host_awaits_standby;
	if (h->lineage == HOST_UNCOMPARED)
		return "the node is starting, and has not yet compared its data with the archive";
	return NULL;
}

int host_check_writable(struct host *h, struct tally_errmsg *msg)
{
	const int err = host_check_serving(h, TALLY_ENOQUORUM, msg);
	const char *doubt;

	if (err)
		return err;
	/* Only an operator can end this, so clients should not wait. */
	if (h->lineage == HOST_ROLLED_BACK)
		return tally_fail(msg, TALLY_EREADONLY,
		    "the cluster's data was rolled back, so it accepts no writes; "
		    "restore the lost writes as `tally status` says, or give them up with `tally backup accept`");
	doubt = host_doubt(h);
	return doubt ? tally_fail(msg, TALLY_ENOQUORUM, "%s", doubt) : 0;
}

/* --- Members */

/* Describe a node without peers as the only member. */
static void describe_single(struct host *h, struct peer_info *out)
{
	uint64_t executed = apply_executed(h->parts.apply);
	const struct node_view n = node_view(h->parts.node);

	*out = (struct peer_info){.id = n.id,
	    .address = "local",
	    .role = MSG_ROLE_VOTER,
	    .state = disk_watch_is_stalled() ? PEER_STALLED : PEER_HEALTHY,
	    .is_self = true,
	    .has_clock = true,
	    .is_leader = n.is_leader,
	    .match_index = n.last_index,
	    .lag_entries =
		n.commit_index > executed ? n.commit_index - executed : 0,
	    .format_max = cmd_version_max(),
	    .version = PACKAGE_VERSION};
	(void)snprintf(
	    out->name, sizeof(out->name), "%s", node_name(h->parts.node));
}

size_t host_members(struct host *h, struct peer_info out[MSG_MEMBERS_MAX])
{
	if (!h->parts.node)
		return 0;
	if (h->parts.cluster)
		return cluster_members(h->parts.cluster, out);
	describe_single(h, out);
	return 1;
}

static uint64_t member_free_bytes(
    struct host *h, const struct peer_info *m, enum tally_space space)
{
	if (space == TALLY_SPACE_BLOBS)
		return m->is_self ? blob_free_bytes(h->parts.blob)
				  : m->blob_free_bytes;
	return m->is_self ? node_view(h->parts.node).disk.allowance
			  : m->disk_allowance;
}

uint64_t host_majority_free_bytes(struct host *h, enum tally_space space)
{
	struct peer_info m[MSG_MEMBERS_MAX];
	const size_t n = host_members(h, m);
	uint64_t bytes[MSG_MEMBERS_MAX]; /* in descending order */
	size_t voters = 0, known = 0;

	for (size_t i = 0; i < n; i++) {
		const uint64_t own = member_free_bytes(h, &m[i], space);
		size_t at = known;

		voters += m[i].role == MSG_ROLE_VOTER;
		if (m[i].role != MSG_ROLE_VOTER ||
		    m[i].state == PEER_UNREACHABLE)
			continue;
		for (known++; at > 0 && bytes[at - 1] < own; at--)
			bytes[at] = bytes[at - 1];
		bytes[at] = own;
	}
	/* The loss of the quorum must not look like a full disk. */
	return known ? bytes[MIN(voters / 2, known - 1)] : UINT64_MAX;
}

typedef bool member_test(const struct peer_info *m, const char *name);

static bool has_name(const struct peer_info *m, const char *name)
{
	return strcmp(m->name, name) == 0;
}

/* Report whether m has the address HOST:PORT, or the default name HOST-PORT. */
static bool is_on_host(const struct peer_info *m, const char *host)
{
	const char *colon = strrchr(m->address, ':');
	const size_t len = strlen(host);

	if (!colon)
		return false;
	if (strncmp(m->address, host, len) == 0 && m->address + len == colon)
		return true;
	return strncmp(m->name, host, len) == 0 && m->name[len] == '-' &&
	       strcmp(m->name + len + 1, colon + 1) == 0;
}

/* Append the members that pass the test to msg, or all if test is NULL. */
static void list_members(const struct peer_info *members, size_t n,
    member_test *test, const char *name, struct tally_errmsg *msg)
{
	const char *separator = ": ";

	for (const struct peer_info *m = members; msg && m < members + n; m++) {
		const size_t len = strlen(msg->text);

		if (test && !test(m, name))
			continue;
		(void)snprintf(msg->text + len, sizeof(msg->text) - len,
		    "%s%s (%" PRIu64 "%s%s)", separator, m->name, m->id,
		    *m->address ? " at " : "", m->address);
		separator = ", ";
	}
}

int host_find_member(struct host *h, const char *name, uint64_t *out_id,
    struct tally_errmsg *msg)
{
	struct peer_info members[MSG_MEMBERS_MAX];
	size_t n = host_members(h, members), matches = 0;
	member_test *test = is_on_host;

	if (!name[strspn(name, "0123456789")]) {
		errno = 0;
		*out_id = strtoull(name, NULL, 10);
		return *name && !errno
			   ? 0
			   : tally_fail(msg, TALLY_EINVAL,
				 "\"%s\" is not a node id or name", name);
	}
	/* A member's own name selects it, whichever others share its host. */
	for (size_t i = 0; i < n; i++)
		if (has_name(&members[i], name))
			test = has_name;
	for (size_t i = 0; i < n; i++) {
		if (!test(&members[i], name))
			continue;
		*out_id = members[i].id;
		matches++;
	}
	if (matches == 1)
		return 0;
	if (matches) {
		(void)tally_fail(msg, 0,
		    "several members match \"%s\"; use the id instead", name);
		list_members(members, n, test, name, msg);
		return TALLY_EINVAL;
	}
	(void)tally_fail(msg, 0, "there is no member named \"%s\"; %s", name,
	    n ? "the members are" : "this node knows no members yet");
	list_members(members, n, NULL, name, msg);
	return TALLY_ENOTFOUND;
}
