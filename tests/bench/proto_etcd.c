// SPDX-License-Identifier: Apache-2.0
/* A minimal gRPC client for etcd's v3 API (HTTP/2, RFC 9113; HPACK, RFC 7541).
 * Request headers are uncompressed and response headers are ignored. A response
 * with a message is a success, and one with only trailers is a failure.
 *
 * etcdctl, the JSON gateway or a heavier client would take processor time from
 * etcd and bias the comparison. */
#include <config.h>

#include "bench/proto.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

enum {
	ETCD_FRAME_HEAD = 9,
	ETCD_DATA = 0,
	ETCD_HEADERS = 1,
	ETCD_RST_STREAM = 3,
	ETCD_SETTINGS = 4,
	ETCD_PING = 6,
	ETCD_WINDOW_UPDATE = 8,
	ETCD_END_STREAM = 1,
	ETCD_ACK = 1,
	ETCD_END_HEADERS = 4,
	ETCD_GRPC_HEAD = 5,
	ETCD_WINDOW = 1 << 30,
};

/* An output buffer. */
struct etcd_out {
	uint8_t *p;
	size_t len;
};

static void etcd_u8(struct etcd_out *o, unsigned v)
{
	o->p[o->len++] = (uint8_t)v;
}

static void etcd_u32(struct etcd_out *o, uint32_t v)
{
	for (int i = 24; i >= 0; i -= 8)
		etcd_u8(o, v >> i & 0xff);
}

static void etcd_bytes(struct etcd_out *o, const char *p, size_t len)
{
	memcpy(o->p + o->len, p, len);
	o->len += len;
}

/* Append a length as a protobuf varint. */
static void etcd_len(struct etcd_out *o, size_t len)
{
	for (; len > 0x7f; len >>= 7)
		etcd_u8(o, (unsigned)(len & 0x7f) | 0x80);
	etcd_u8(o, (unsigned)len);
}

/* Append a string shorter than 127 bytes; HPACK and protobuf encode it
 * alike. */
static void etcd_text(struct etcd_out *o, const char *text)
{
	etcd_u8(o, (unsigned)strlen(text));
	etcd_bytes(o, text, strlen(text));
}

/* Begin a frame. etcd_frame_end fills in its length. */
static size_t etcd_frame(
    struct etcd_out *o, unsigned type, unsigned flags, uint32_t stream)
{
	size_t at = o->len;

	etcd_u8(o, 0);
	etcd_u8(o, 0);
	etcd_u8(o, 0);
	etcd_u8(o, type);
	etcd_u8(o, flags);
	etcd_u32(o, stream);
	return at;
}

static void etcd_frame_end(struct etcd_out *o, size_t at)
{
	size_t len = o->len - at - ETCD_FRAME_HEAD;

	o->p[at] = (uint8_t)(len >> 16);
	o->p[at + 1] = (uint8_t)(len >> 8);
	o->p[at + 2] = (uint8_t)len;
}

static bool etcd_send(struct proto_conn *c, const struct etcd_out *o)
{
	return send(c->fd, o->p, o->len, MSG_NOSIGNAL) == (ssize_t)o->len;
}

static void etcd_window_update(struct etcd_out *o, uint32_t by)
{
	size_t at = etcd_frame(o, ETCD_WINDOW_UPDATE, 0, 0);

	etcd_u32(o, by);
	etcd_frame_end(o, at);
}

static bool etcd_greet(struct proto_conn *c)
{
	static const char preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
	uint8_t bytes[128];
	struct etcd_out o = {.p = bytes};
	size_t at;

	etcd_bytes(&o, preface, sizeof(preface) - 1);
	at = etcd_frame(&o, ETCD_SETTINGS, 0, 0);
	etcd_u8(&o, 0);
	etcd_u8(&o, 4); /* SETTINGS_INITIAL_WINDOW_SIZE */
	etcd_u32(&o, ETCD_WINDOW);
	etcd_frame_end(&o, at);
	etcd_window_update(&o, ETCD_WINDOW);
	return etcd_send(c, &o);
}

static void etcd_put_headers(
    struct etcd_out *o, enum proto_op op, uint32_t stream)
{
	static const char *const paths[PROTO_OPS] = {
	    [PROTO_SET] = "/etcdserverpb.KV/Put",
	    [PROTO_COUNT_SET] = "/etcdserverpb.KV/Put",
	    [PROTO_PROBE_SET] = "/etcdserverpb.KV/Put",
	    [PROTO_FILL] = "/etcdserverpb.KV/Txn"};
	size_t at = etcd_frame(o, ETCD_HEADERS, ETCD_END_HEADERS, stream);

	etcd_u8(o, 0x83); /* :method POST */
	etcd_u8(o, 0x86); /* :scheme http */
	etcd_u8(o, 0x04); /* :path */
	etcd_text(o, paths[op] ? paths[op] : "/etcdserverpb.KV/Range");
	etcd_u8(o, 0x01); /* :authority */
	etcd_text(o, "etcd");
	etcd_u8(o, 0x0f); /* content-type, static index 31 */
	etcd_u8(o, 31 - 15);
	etcd_text(o, "application/grpc");
	etcd_u8(o, 0x00);
	etcd_text(o, "te");
	etcd_text(o, "trailers");
	etcd_frame_end(o, at);
}

static void etcd_put(struct etcd_out *o, enum proto_op op, uint64_t key)
{
	char name[32] = "bench/count", count[32];

	if (op == PROTO_PROBE_SET || op == PROTO_PROBE_GET)
		(void)snprintf(name, sizeof(name), "probe/k%09" PRIu64, key);
	else if (op != PROTO_COUNT_SET && op != PROTO_COUNT_GET)
		(void)snprintf(name, sizeof(name), "bench/k%09" PRIu64, key);
	etcd_u8(o, 1 << 3 | 2); /* key */
	etcd_text(o, name);
	if (op == PROTO_SET || op == PROTO_FILL || op == PROTO_PROBE_SET) {
		etcd_u8(o, 2 << 3 | 2); /* value */
		etcd_text(o, proto_value);
	} else if (op == PROTO_COUNT_SET) {
		(void)snprintf(count, sizeof(count), PROTO_COUNT_FORMAT, key);
		etcd_u8(o, 2 << 3 | 2);
		etcd_text(o, count);
	} else if (op == PROTO_LOCAL || op == PROTO_COUNT_GET) {
		etcd_u8(o, 7 << 3); /* serializable */
		etcd_u8(o, 1);
	}
}

/* Append a TxnRequest whose success list (field 2) consists of puts. */
static void etcd_fill(struct etcd_out *o, uint64_t key)
{
	uint8_t bytes[256];

	for (uint64_t i = 0; i < PROTO_BATCH; i++) {
		struct etcd_out put = {.p = bytes}, head = {.p = bytes + 200};

		etcd_put(&put, PROTO_FILL, key + i);
		etcd_u8(&head, 2 << 3 | 2);
		etcd_len(&head, put.len);
		etcd_u8(o, 2 << 3 | 2);
		etcd_len(o, head.len + put.len);
		etcd_bytes(o, (const char *)head.p, head.len);
		etcd_bytes(o, (const char *)put.p, put.len);
	}
}

static size_t etcd_request(struct proto_conn *c, enum proto_op op, uint64_t key,
    uint8_t out[PROTO_REQUEST_MAX], uint32_t *out_id)
{
	struct etcd_out o = {.p = out};
	size_t at, message;

	c->stream = c->stream ? c->stream + 2 : 1;
	*out_id = c->stream;
	etcd_put_headers(&o, op, c->stream);
	at = etcd_frame(&o, ETCD_DATA, ETCD_END_STREAM, c->stream);
	etcd_u8(&o, 0); /* not compressed */
	message = o.len;
	etcd_u32(&o, 0);
	if (op == PROTO_FILL)
		etcd_fill(&o, key);
	else
		etcd_put(&o, op, key);
	out[message + 2] = (uint8_t)((o.len - message - 4) >> 8);
	out[message + 3] = (uint8_t)(o.len - message - 4);
	etcd_frame_end(&o, at);
	return o.len;
}

/* Acknowledge a SETTINGS or PING frame. */
static void etcd_acknowledge(struct proto_conn *c, unsigned type, size_t len)
{
	uint8_t bytes[64];
	struct etcd_out o = {.p = bytes};
	size_t at;

	if (c->in[4] & ETCD_ACK || (type == ETCD_PING && len != 8))
		return;
	at = etcd_frame(&o, type, ETCD_ACK, 0);
	if (type == ETCD_PING)
		etcd_bytes(&o, (const char *)c->in + ETCD_FRAME_HEAD, len);
	etcd_frame_end(&o, at);
	(void)etcd_send(c, &o);
}

/* Account for received data in the connection's flow-control window. */
static void etcd_count(struct proto_conn *c, size_t len)
{
	uint8_t bytes[32];
	struct etcd_out o = {.p = bytes};

	c->bytes += (uint32_t)len;
	if (c->bytes < ETCD_WINDOW / 2)
		return;
	etcd_window_update(&o, c->bytes);
	c->bytes = 0;
	(void)etcd_send(c, &o);
}

/* Process the first frame in c->in. Returns true if it completes a response. */
static bool etcd_frame_in(
    struct proto_conn *c, size_t len, uint32_t *out_id, bool *out_ok)
{
	const uint8_t *in = c->in;
	uint32_t id = (uint32_t)(in[5] & 0x7f) << 24 | (uint32_t)in[6] << 16 |
		      (uint32_t)in[7] << 8 | in[8];
	uint32_t *data = &c->data[id / 2 % PROTO_STREAMS];

	*out_id = id;
	switch (in[3]) {
	case ETCD_DATA:
		etcd_count(c, len);
		*data = id;
		return false;
	case ETCD_SETTINGS:
	case ETCD_PING:
		etcd_acknowledge(c, in[3], len);
		return false;
	case ETCD_RST_STREAM:
		*out_ok = false;
		return true;
	case ETCD_HEADERS:
		*out_ok = *data == id;
		return (in[4] & ETCD_END_STREAM) != 0;
	default:
		return false;
	}
}

static bool etcd_take(struct proto_conn *c, uint32_t *out_id, bool *out_ok)
{
	while (c->in_len >= ETCD_FRAME_HEAD) {
		const uint8_t *in = c->in;
		size_t len = (size_t)in[0] << 16 | (size_t)in[1] << 8 | in[2];
		bool done;

		if (c->in_len < ETCD_FRAME_HEAD + len)
			return false;
		done = etcd_frame_in(c, len, out_id, out_ok);
		proto_drop(c, ETCD_FRAME_HEAD + len);
		if (done)
			return true;
	}
	return false;
}

const struct proto proto_etcd = {.name = "etcd",
    .is_wide = true,
    .greet = etcd_greet,
    .request = etcd_request,
    .take = etcd_take};
