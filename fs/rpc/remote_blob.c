// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/rpc/remote_blob.h"

#include <cjson/cJSON.h>
#include <inttypes.h>
#include <string.h>

#include "fs/rpc/remote_priv.h"

enum {
	BLOB_TARGET_MAX = 16384,
	BLOB_CALL_MS = 60000, /* for a chunk to be on a majority */
};

static const char blob_octets[] = "application/octet-stream";

/* Run a call on a complete target, which is freed; a is initialised. */
static int blob_run(struct remote *r, struct caller *c,
    struct tally_buf *target, struct tally_request *call,
    struct tally_response *a)
{
	int err;

	tally_buf_u8(target, 0);
	err = target->err ? TALLY_ENAMETOOLONG : 0;
	call->target = (const char *)target->p;
	call->type = blob_octets;
	call->deadline_ms = BLOB_CALL_MS;
	if (!err)
		err = remote_run(r, c, call, a);
	tally_buf_fini(target);
	return err;
}

static int blob_nonsense(struct caller *c)
{
	return tally_fail(&c->msg, TALLY_EIO,
	    "the daemon's answer is not what this tallyfs knows: do their "
	    "versions fit?");
}

int remote_chunk_put(struct remote *r, struct caller *c,
    struct tally_bytes data, uint8_t out_hash[BLOB_HASH_LEN])
{
	struct tally_request call = {.method = "POST", .body = data};
	struct tally_response a;
	struct tally_buf t;
	const char *hex;
	cJSON *json;
	int err;

	remote_answer_init(&a);
	tally_buf_init(&t, BLOB_TARGET_MAX);
	tally_buf_str(&t, "/db/api/v1/blob/chunk");
	err = blob_run(r, c, &t, &call, &a);
	if (!err) {
		json =
		    cJSON_ParseWithLength((const char *)a.body.p, a.body.len);
		hex = cJSON_GetStringValue(cJSON_GetObjectItem(json, "hash"));
		if (!hex || !blob_unhex(tally_bytes_str(hex), out_hash))
			err = blob_nonsense(c);
		cJSON_Delete(json);
	}
	tally_response_fini(&a);
	return err;
}

int remote_chunk_get(struct remote *r, struct caller *c,
    const uint8_t hash[BLOB_HASH_LEN], struct tally_buf *out)
{
	struct tally_request call = {
	    .method = "GET", .raw = true, .is_read = true};
	char hex[BLOB_HEX_LEN + 1];
	struct tally_response a;
	struct tally_buf t;
	int err;

	blob_hex(hash, hex);
	remote_answer_init(&a);
	out->limit = a.body.limit;
	a.body = *out; /* received to where it is wanted */
	tally_buf_init(&t, BLOB_TARGET_MAX);
	tally_buf_printf(&t, "/db/api/v1/blob/chunk?hash=%s", hex);
	err = blob_run(r, c, &t, &call, &a);
	if (!err && (a.body.len == 0 || a.body.len > BLOB_CHUNK))
		err = blob_nonsense(c);
	*out = a.body;
	a.body = (struct tally_buf){0};
	tally_response_fini(&a);
	return err;
}

int remote_commit(struct remote *r, struct caller *c,
    const struct remote_commit *m, struct tally_attr *out)
{
	struct tally_request call = {.method = "POST",
	    .body = m->hashes,
	    .raw = true,
	    .if_none_match = m->excl ? "*" : NULL};
	struct tally_response a;
	struct tally_reader in;
	struct tally_buf t;
	int err;

	remote_answer_init(&a);
	tally_buf_init(&t, BLOB_TARGET_MAX);
	tally_buf_printf(&t, "/db/api/v1/blob/commit?size=%" PRIu64, m->size);
	tally_target_add(&t, "path", m->at.path);
	if (m->at.ino)
		tally_buf_printf(&t, "&ino=%" PRIu64, m->at.ino);
	else
		tally_buf_printf(&t,
		    "&perm=%04" PRIo32 "&uid=%" PRIu32 "&gid=%" PRIu32,
		    m->perm & 07777, m->uid, m->gid);
	if (m->at.parent && !m->at.ino)
		tally_buf_printf(&t, "&parent=%" PRIu64, m->at.parent);
	err = blob_run(r, c, &t, &call, &a);
	in = tally_reader(a.body.p, a.body.len);
	if (!err && tally_attr_take(&in, out))
		err = blob_nonsense(c);
	tally_response_fini(&a);
	return err;
}

int remote_remind(struct remote *r, struct caller *c, uint64_t size,
    struct tally_bytes hashes)
{
	struct tally_request call = {.method = "POST", .body = hashes};
	struct tally_response a;
	struct tally_buf t;
	int err;

	remote_answer_init(&a);
	tally_buf_init(&t, BLOB_TARGET_MAX);
	tally_buf_printf(&t, "/db/api/v1/blob/commit?size=%" PRIu64, size);
	err = blob_run(r, c, &t, &call, &a);
	tally_response_fini(&a);
	return err;
}
