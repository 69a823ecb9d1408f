// SPDX-License-Identifier: Apache-2.0
/* Encoding of rollouts and reports. */
#include <config.h>

#include "wire/record/rollout.h"

#include <sodium.h>
#include <string.h>
#include <sys/param.h>

enum { FORMAT = 1 };

void rollout_key(uint8_t out[ROLLOUT_KEY_LEN], uint32_t tenant,
    enum tally_space space, struct tally_bytes prefix)
{
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes name = entry_key(buf, space, tenant, prefix);

	out[0] = ROLLOUT_TAG;
	put_be32(out + 1, tenant);
	(void)crypto_generichash(out + ROLLOUT_TENANT_KEY_LEN, ROLLOUT_ID_LEN,
	    name.p, name.len, NULL, 0);
}

void rollout_mirror_id(
    const struct rollout_report *r, uint8_t out[ROLLOUT_ID_LEN])
{
	uint8_t name[8 + sizeof(r->host) + sizeof(r->directory)];
	const size_t host = strlen(r->host) + 1, dir = strlen(r->directory);

	put_le64(name, r->owner);
	memcpy(name + 8, r->host, host);
	memcpy(name + 8 + host, r->directory, dir);
	(void)crypto_generichash(
	    out, ROLLOUT_ID_LEN, name, 8 + host + dir, NULL, 0);
}

static void put_text(struct tally_buf *out, const char *text)
{
	tally_buf_le16(out, (uint16_t)strlen(text));
	tally_buf_str(out, text);
}

static void take_text(struct tally_reader *in, char *out, size_t size)
{
	const struct tally_bytes text = rd_bytes(in, rd_le16(in));

	*out = '\0';
	if (in->bad || !text.len)
		return;
	in->bad = text.len >= size || memchr(text.p, 0, text.len);
	if (in->bad)
		return;
	memcpy(out, text.p, text.len);
	out[text.len] = '\0';
}

/* Consume a number, and mark the input as bad if it exceeds max. */
static uint32_t take_bounded(struct tally_reader *in, uint32_t max)
{
	const uint32_t n = rd_le32(in);

	in->bad |= n > max;
	return in->bad ? 0 : n;
}

void rollout_report_encode(
    const struct rollout_report *r, struct tally_buf *out)
{
	tally_buf_u8(out, FORMAT);
	tally_buf_le32(out, r->state);
	tally_buf_le32(out, r->has_stopped);
	tally_buf_le32(out, r->is_canary);
	tally_buf_le32(out, r->limit);
	tally_buf_le64(out, r->version);
	tally_buf_le64(out, r->candidate);
	tally_buf_le64(out, r->good);
	tally_buf_le64(out, r->good_at);
	tally_buf_le64(out, r->owner);
	tally_buf_le64(out, r->key);
	tally_buf_le64(out, r->granted);
	tally_buf_le64(out, (uint64_t)r->seen_ms);
	tally_buf_le64(out, (uint64_t)r->installed_ms);
	tally_buf_le64(out, (uint64_t)r->stale_ms);
	put_text(out, r->host);
	put_text(out, r->directory);
	put_text(out, r->error);
	put_text(out, r->reporter);
}

int rollout_report_decode(struct tally_bytes bytes, struct rollout_report *out)
{
	struct tally_reader in = tally_reader(bytes.p, bytes.len);
	const uint8_t format = rd_u8(&in);

	out->state = take_bounded(&in, ROLLOUT_FAILED);
	out->has_stopped = take_bounded(&in, 1);
	out->is_canary = take_bounded(&in, 1);
	out->limit = take_bounded(&in, ROLLOUT_TURNS_MAX);
	out->version = rd_le64(&in);
	out->candidate = rd_le64(&in);
	out->good = rd_le64(&in);
	out->good_at = rd_le64(&in);
	out->owner = rd_le64(&in);
	out->key = rd_le64(&in);
	out->granted = rd_le64(&in);
	out->seen_ms = (int64_t)rd_le64(&in);
	out->installed_ms = (int64_t)rd_le64(&in);
	out->stale_ms = (int64_t)rd_le64(&in);
	take_text(&in, out->host, sizeof(out->host));
	take_text(&in, out->directory, sizeof(out->directory));
	take_text(&in, out->error, sizeof(out->error));
	take_text(&in, out->reporter, sizeof(out->reporter));
	return in.bad || in.left || format != FORMAT ? TALLY_ECORRUPT : 0;
}

void rollout_encode(const struct rollout *r, struct tally_buf *out)
{
	tally_buf_u8(out, FORMAT);
	tally_buf_le32(out, r->space);
	tally_buf_le32(out, r->reports);
	tally_buf_le32(out, r->is_paused);
	tally_buf_le32(out, r->losses);
	tally_buf_le32(out, r->n_halts);
	tally_buf_le32(out, r->n_turns);
	tally_buf_le64(out, (uint64_t)r->resumed_ms);
	tally_buf_le64(out, (uint64_t)r->canary_ms);
	tally_buf_le64(out, r->proven);
	tally_buf_le64(out, r->lost);
	put_text(out, r->tenant);
	put_text(out, r->prefix);
	for (uint32_t i = 0; i < r->n_halts; i++) {
		const struct rollout_halt *h = &r->halts[i];

		tally_buf_le64(out, h->version);
		tally_buf_le64(out, (uint64_t)h->time_ms);
		tally_buf_le64(out, (uint64_t)h->seen_ms);
		put_text(out, h->host);
		put_text(out, h->error);
	}
	for (uint32_t i = 0; i < r->n_turns; i++) {
		const struct rollout_turn *t = &r->turns[i];

		tally_buf_put(out, t->mirror, ROLLOUT_ID_LEN);
		tally_buf_le64(out, t->session);
		tally_buf_le64(out, t->owner);
		tally_buf_le64(out, t->version);
		tally_buf_le64(out, (uint64_t)t->since_ms);
		tally_buf_le32(out, t->limit);
		tally_buf_le32(out, t->instance);
	}
}

static void take_turn(struct tally_reader *in, struct rollout_turn *out)
{
	const struct tally_bytes id = rd_bytes(in, ROLLOUT_ID_LEN);

	if (!in->bad)
		memcpy(out->mirror, id.p, ROLLOUT_ID_LEN);
	out->session = rd_le64(in);
	out->owner = rd_le64(in);
	out->version = rd_le64(in);
	out->since_ms = (int64_t)rd_le64(in);
	out->limit = take_bounded(in, ROLLOUT_TURNS_MAX);
	out->instance = rd_le32(in);
}

int rollout_decode(struct tally_bytes bytes, struct rollout *out)
{
	struct tally_reader in = tally_reader(bytes.p, bytes.len);
	const uint8_t format = rd_u8(&in);

	out->space = take_bounded(&in, TALLY_SPACE_BLOBS);
	out->reports = rd_le32(&in);
	out->is_paused = take_bounded(&in, 1);
	out->losses = rd_le32(&in);
	out->n_halts = take_bounded(&in, ROLLOUT_HALTS_MAX);
	out->n_turns = take_bounded(&in, ROLLOUT_TURNS_MAX);
	out->resumed_ms = (int64_t)rd_le64(&in);
	out->canary_ms = (int64_t)rd_le64(&in);
	out->proven = rd_le64(&in);
	out->lost = rd_le64(&in);
	take_text(&in, out->tenant, sizeof(out->tenant));
	take_text(&in, out->prefix, sizeof(out->prefix));
	for (uint32_t i = 0; i < out->n_halts; i++) {
		struct rollout_halt *h = &out->halts[i];

		h->version = rd_le64(&in);
		h->time_ms = (int64_t)rd_le64(&in);
		h->seen_ms = (int64_t)rd_le64(&in);
		take_text(&in, h->host, sizeof(h->host));
		take_text(&in, h->error, sizeof(h->error));
	}
	for (uint32_t i = 0; i < out->n_turns; i++)
		take_turn(&in, &out->turns[i]);
	return in.bad || in.left || format != FORMAT ? TALLY_ECORRUPT : 0;
}

void rollout_copy_text(char *out, size_t size, struct tally_bytes text)
{
	const size_t len = MIN(text.len, size - 1);

	for (size_t i = 0; i < len; i++)
		out[i] = text.p[i] < ' ' || text.p[i] == 0x7f ? '?'
							      : (char)text.p[i];
	out[len] = '\0';
}

const struct rollout_halt *rollout_find_halt(
    const struct rollout *r, uint64_t version)
{
	for (uint32_t i = 0; i < r->n_halts; i++)
		if (r->halts[i].version == version)
			return &r->halts[i];
	return NULL;
}

uint32_t rollout_halts_in_use(const struct rollout *r, int64_t now_ms)
{
	uint32_t n = 0;

	for (uint32_t i = 0; i < r->n_halts; i++)
		n += r->halts[i].seen_ms >= now_ms - ROLLOUT_RETAIN_MS;
	return n;
}

/* A fleet sends at most 50 reports per second, except that a turn is requested
 * at least every 30 s. */
uint32_t rollout_interval_ms(
    uint32_t reports, enum rollout_state state, enum rollout_verdict verdict)
{
	const uint32_t spread_ms = 20 * reports;

	if (verdict == ROLLOUT_WAIT || verdict == ROLLOUT_CANARY)
		return MIN(MAX(spread_ms, 200), 30000);
	return MAX(spread_ms, state == ROLLOUT_IDLE ? 10000 : 1000);
}
