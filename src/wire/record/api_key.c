// SPDX-License-Identifier: Apache-2.0
/* Encoding of API keys and their records. */
#include <config.h>

#include "wire/record/api_key.h"

#include <sodium.h>
#include <string.h>
#include <strings.h>

static const char key_begin[] = "tally_";

static struct tally_bytes key_trim(struct tally_bytes v)
{
	while (v.len && v.p[0] <= ' ')
		v = tally_bytes(v.p + 1, v.len - 1);
	while (v.len && v.p[v.len - 1] <= ' ')
		v.len--;
	return v;
}

struct tally_bytes apikey_strip(struct tally_bytes v)
{
	static const char bearer[] = "bearer ";
	const size_t skip = sizeof(bearer) - 1;

	v = key_trim(v);
	if (v.len > skip && !strncasecmp((const char *)v.p, bearer, skip))
		v = key_trim(tally_bytes(v.p + skip, v.len - skip));
	return v;
}

bool apikey_parse(struct tally_bytes v, uint8_t raw[APIKEY_RAW_LEN])
{
	const size_t begin = sizeof(key_begin) - 1;
	char text[APIKEY_TEXT_MAX], again[APIKEY_TEXT_MAX];
	size_t len;

	v = apikey_strip(v);
	if (v.len <= begin || v.len >= sizeof(text) ||
	    memcmp(v.p, key_begin, begin) != 0)
		return false;
	memcpy(text, v.p, v.len);
	if (sodium_base642bin(raw, APIKEY_RAW_LEN, text + begin, v.len - begin,
		NULL, &len, NULL,
		sodium_base64_VARIANT_URLSAFE_NO_PADDING) != 0 ||
	    len != APIKEY_RAW_LEN)
		return false;
	/* libsodium accepts some bytes above 127 as letters. */
	apikey_text(raw, again);
	return memcmp(again, text, v.len) == 0;
}

void apikey_text(const uint8_t raw[APIKEY_RAW_LEN], char out[APIKEY_TEXT_MAX])
{
	const size_t begin = sizeof(key_begin) - 1;

	memcpy(out, key_begin, begin);
	(void)sodium_bin2base64(out + begin, APIKEY_TEXT_MAX - begin, raw,
	    APIKEY_RAW_LEN, sodium_base64_VARIANT_URLSAFE_NO_PADDING);
}

static void key_put(struct tally_bytes v, struct tally_buf *out)
{
	tally_buf_le16(out, (uint16_t)v.len);
	tally_buf_put(out, v.p, v.len);
}

void apikey_record_encode(const struct apikey_record *k, struct tally_buf *out)
{
	tally_buf_u8(
	    out, apikey_has_rights(k) ? APIKEY_VERSION_RIGHTS : APIKEY_VERSION);
	tally_buf_u8(out, (uint8_t)k->role);
	tally_buf_put(out, k->hash, sizeof(k->hash));
	key_put(k->tenant, out);
	key_put(k->prefix, out);
	key_put(k->name, out);
	tally_buf_put(out, k->parent, sizeof(k->parent));
	key_put(k->allow, out);
	if (!apikey_has_rights(k))
		return;
	tally_buf_u8(out, k->backs_up);
	tally_buf_le32(out, k->owner_uid);
	tally_buf_le32(out, k->owner_gid);
}

/* Consume the fields of version 3. Returns false if they are invalid. */
static bool key_take_rights(struct tally_reader *r, struct apikey_record *out)
{
	const uint8_t backs_up = rd_u8(r);

	out->backs_up = backs_up;
	out->owner_uid = rd_le32(r);
	out->owner_gid = rd_le32(r);
	return backs_up <= 1 && apikey_has_rights(out);
}

int apikey_record_decode(struct tally_bytes in, struct apikey_record *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	uint8_t version = rd_u8(&r), role = rd_u8(&r);
	struct tally_bytes hash = rd_bytes(&r, APIKEY_HASH_LEN);
	struct tally_bytes parent = {NULL, 0};

	if (version > APIKEY_VERSION_RIGHTS)
		return TALLY_EVERSION;
	*out = (struct apikey_record){.role = (enum apikey_role)role};
	out->tenant = rd_bytes(&r, rd_le16(&r));
	out->prefix = rd_bytes(&r, rd_le16(&r));
	out->name = rd_bytes(&r, rd_le16(&r));
	if (version >= APIKEY_VERSION) { /* old backups have version 1 */
		parent = rd_bytes(&r, APIKEY_ID_LEN);
		out->allow = rd_bytes(&r, rd_le16(&r));
	}
	if (version == APIKEY_VERSION_RIGHTS && !key_take_rights(&r, out))
		return TALLY_ECORRUPT;
	if (version == 0 || r.bad || r.left || role < APIKEY_READONLY ||
	    role > APIKEY_ADMIN)
		return TALLY_ECORRUPT;
	memcpy(out->hash, hash.p, sizeof(out->hash));
	if (parent.len)
		memcpy(out->parent, parent.p, sizeof(out->parent));
	return 0;
}
