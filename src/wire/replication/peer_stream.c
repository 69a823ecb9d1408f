// SPDX-License-Identifier: Apache-2.0
/* Encoding and validation of hellos and message headers. */
#include <config.h>

#include "wire/replication/peer_stream.h"

#include <string.h>

/* Field offsets of a hello. */
enum { AT_CHANNEL = 2, AT_STATUS, AT_CLUSTER, AT_ID = 20, AT_PEER_ID = 28 };

void hello_encode(const struct hello *h, uint8_t out[HELLO_LEN])
{
	put_le16(out, h->version);
	out[AT_CHANNEL] = h->channel;
	out[AT_STATUS] = h->status;
	memcpy(out + AT_CLUSTER, h->cluster, HELLO_CLUSTER_LEN);
	put_le64(out + AT_ID, h->id);
	put_le64(out + AT_PEER_ID, h->peer_id);
}

void hello_decode(const uint8_t in[HELLO_LEN], struct hello *out)
{
	*out = (struct hello){.version = get_le16(in),
	    .channel = in[AT_CHANNEL],
	    .status = in[AT_STATUS],
	    .id = get_le64(in + AT_ID),
	    .peer_id = get_le64(in + AT_PEER_ID)};
	memcpy(out->cluster, in + AT_CLUSTER, HELLO_CLUSTER_LEN);
}

bool hello_is_guest(const struct hello *h)
{
	static const uint8_t guest[HELLO_CLUSTER_LEN];

	return memcmp(h->cluster, guest, sizeof(guest)) == 0;
}

static const char other_cluster[] =
    "belongs to another cluster; moving a node requires a new data directory and --join";

/* Each refusal, as the initiator and as the responder report it. */
static const struct {
	int err;
	const char *initiator, *responder;
} refusals[] = {
    [HELLO_OTHER_VERSION] = {TALLY_EVERSION, "uses another protocol version",
	NULL},
    [HELLO_OTHER_CLUSTER] = {TALLY_EAUTH, other_cluster, other_cluster},
    [HELLO_OTHER_ID] = {TALLY_EAUTH, "another node listens at this address",
	"expected another node"},
    [HELLO_SAME_ID] = {TALLY_EAUTH, "has the same id", "has the same id"},
    [HELLO_NO_CHANNEL] = {TALLY_EAUTH, "does not support the channel",
	"requested an unknown channel"},
    [HELLO_NO_GUEST] = {TALLY_EAUTH, "serves members of its cluster only",
	"has not joined a cluster yet"},
    [HELLO_NOT_JOINED] = {TALLY_EAGAIN, "the node has not joined a cluster yet",
	"this node has not joined a cluster yet"},
};

static int fail_version(const struct hello *peer, const char **out_why)
{
	*out_why =
	    peer->version < HELLO_VERSION
		? "the peer runs an older release, which cannot be in one cluster with this one; see MIGRATION.md"
		: "the peer runs a newer release, which cannot be in one cluster with this one";
	return TALLY_EVERSION;
}

/* Rejecting the receiver's own id also defeats a connection that is reflected
 * to its initiator (RFC 9257, section 4.1). */
static enum hello_status check_id(
    const struct hello *self, const struct hello *peer)
{
	return peer->id == 0 || peer->id == self->id ? HELLO_SAME_ID : HELLO_OK;
}

static enum hello_status judge(
    const struct hello *self, const struct hello *request)
{
	const bool is_guest = hello_is_guest(request);

	if (request->version != HELLO_VERSION)
		return HELLO_OTHER_VERSION;
	if (request->channel < CHANNEL_RAFT || request->channel > CHANNEL_BULK)
		return HELLO_NO_CHANNEL;
	if (is_guest && request->channel != CHANNEL_CONTROL)
		return HELLO_NO_GUEST;
	if (!is_guest && hello_is_guest(self))
		return HELLO_NOT_JOINED;
	if (!is_guest &&
	    memcmp(request->cluster, self->cluster, HELLO_CLUSTER_LEN))
		return HELLO_OTHER_CLUSTER;
	if (request->peer_id && request->peer_id != self->id)
		return HELLO_OTHER_ID;
	return check_id(self, request);
}

int hello_accept(
    struct hello *response, const struct hello *request, const char **out_why)
{
	const enum hello_status status = judge(response, request);

	response->status = (uint8_t)status;
	response->channel = request->channel;
	response->peer_id = request->id;
	if (status == HELLO_OTHER_VERSION)
		return fail_version(request, out_why);
	*out_why = refusals[status].responder;
	return refusals[status].err;
}

int hello_check(const struct hello *request, const struct hello *response,
    const char **out_why)
{
	unsigned status = response->status;

	if (response->version != HELLO_VERSION)
		return fail_version(response, out_why);
	if (status >= sizeof(refusals) / sizeof(*refusals)) {
		*out_why = "refused with an unknown status";
		return TALLY_EAUTH;
	}
	if (!status)
		status = request->peer_id && response->id != request->peer_id
			     ? HELLO_OTHER_ID
			     : check_id(request, response);
	*out_why = refusals[status].initiator;
	return refusals[status].err;
}

void message_head_encode(
    const struct message_head *h, uint8_t out[MESSAGE_HEAD_LEN])
{
	out[0] = (uint8_t)h->kind;
	put_le16(out + 1, h->type);
	put_le64(out + 3, h->id);
	put_le32(out + 11, (uint32_t)h->err);
	put_le32(out + 15, h->len);
}

int message_head_decode(struct tally_bytes in, struct message_head *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct message_head h;
	uint8_t kind = rd_u8(&r);

	h.type = rd_le16(&r);
	h.id = rd_le64(&r);
	h.err = (int32_t)rd_le32(&r);
	h.len = rd_le32(&r);
	if (r.bad || r.left || h.len > MESSAGE_BODY_MAX)
		return TALLY_ECORRUPT;
	if (kind == MESSAGE_REQUEST ? h.err != 0
				    : kind != MESSAGE_RESPONSE || h.type != 0)
		return TALLY_ECORRUPT;
	if (h.err > 0)
		return TALLY_ECORRUPT;
	h.kind = (enum message_kind)kind;
	*out = h;
	return 0;
}
