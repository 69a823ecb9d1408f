// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "repo/blob_bucket.h"

#include <sodium.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "repo/object_priv.h"

#define DESCRIPTOR "tallyfs chunks 1\n"
#define DESCRIPTORS "clusters/"

void bucket_new_nonce(uint8_t out[BUCKET_NONCE_LEN])
{
	put_be64(out, (uint64_t)(tally_clock_real_ns() / NS_PER_MS));
	randombytes_buf(out + 8, BUCKET_NONCE_LEN - 8);
}

void bucket_copy_prefix(const char *cluster, const uint8_t *hash, int digits,
    char out[BUCKET_NAME_LEN])
{
	char hex[BLOB_HEX_LEN + 1];

	blob_hex(hash, hex);
	(void)snprintf(out, BUCKET_NAME_LEN, "%.*s/chunks/%.2s/%.*s",
	    2 * STORE_CLUSTER_ID_LEN, cluster, hex, digits, hex);
}

void bucket_copy_name(const char *cluster, const struct bucket_copy *copy,
    char out[BUCKET_NAME_LEN])
{
	size_t len;

	bucket_copy_prefix(cluster, copy->hash, BLOB_HEX_LEN, out);
	len = strlen(out);
	out[len++] = '.';
	(void)sodium_bin2hex(
	    out + len, BUCKET_NAME_LEN - len, copy->nonce, BUCKET_NONCE_LEN);
}

/* Append plain to out, sealed if there is a key. */
static int seal(struct crypt_key *key, const char *context,
    struct tally_bytes plain, struct tally_buf *out, struct tally_errmsg *msg)
{
	if (key)
		return crypt_seal(key, context, plain, out, msg);
	tally_buf_put(out, plain.p, plain.len);
	return repo_buf_error(out, msg);
}

int bucket_attach(struct object_store *s, const char *cluster,
    struct crypt_key *key, struct tally_errmsg *msg)
{
	const struct tally_bytes want = tally_bytes_str(DESCRIPTOR);
	struct tally_buf stored = tally_buf(BLOB_CHUNK);
	struct tally_buf plain = tally_buf(BLOB_CHUNK);
	const struct tally_buf *found = key ? &plain : &stored;
	char name[BUCKET_NAME_LEN];
	int err;

	(void)snprintf(name, sizeof(name), DESCRIPTORS "%s", cluster);
	err = object_get(s, name, &stored, msg);
	if (err == TALLY_ENOTFOUND) {
		err = object_probe(s, "probe", msg);
		if (!err)
			err = seal(key, name, want, &stored, msg);
		if (!err)
			err = object_create(
			    s, name, tally_buf_bytes(&stored), msg);
		if (err == TALLY_EEXIST) { /* another node was first */
			tally_buf_reset(&stored);
			err = object_get(s, name, &stored, msg);
		}
	}
	/* It is cold, which says nothing about the key. */
	if (err == TALLY_ECORRUPT)
		err = TALLY_EIO;
	if (!err && key)
		err = crypt_open(
		    key, name, tally_buf_bytes(&stored), &plain, msg);
	if (err ? repo_is_untrusted(err)
		: !tally_bytes_eq(tally_buf_bytes(found), want))
		err = tally_fail(msg, TALLY_EAUTH,
		    "blobs.key_file differs from the setting with which %s was created",
		    name);
	tally_buf_fini(&stored);
	tally_buf_fini(&plain);
	return err == TALLY_ENOTFOUND ? TALLY_EIO : err;
}

static int on_descriptor(const char *name, uint64_t size, void *arg)
{
	if (size != crypt_sealed_size(strlen(DESCRIPTOR)))
		return 0;
	return tally_fail(arg, TALLY_EINVAL,
	    "the blobs of cluster %s in this bucket are encrypted; "
	    "give --blobs-encryption-key-file, or use another prefix",
	    name + strlen(DESCRIPTORS));
}

int bucket_seed_begin(struct object_store *s, const char *cluster,
    struct crypt_key *key, struct tally_errmsg *msg)
{
	const int err =
	    key ? 0
		: object_list(s, DESCRIPTORS, NULL, on_descriptor, msg, msg);

	return err ? err : bucket_attach(s, cluster, key, msg);
}

int bucket_seed_put(struct object_store *s, const char *cluster,
    struct crypt_key *key, const uint8_t *hash, struct tally_bytes data,
    struct tally_errmsg *msg)
{
	char name[BUCKET_NAME_LEN], hex[BLOB_HEX_LEN + 1];
	struct bucket_copy copy;
	struct tally_buf stored;
	int err;

	memcpy(copy.hash, hash, BLOB_HASH_LEN);
	bucket_new_nonce(copy.nonce);
	bucket_copy_name(cluster, &copy, name);
	blob_hex(hash, hex);
	tally_buf_init(&stored, crypt_sealed_size(BLOB_CHUNK));
	err = seal(key, hex, data, &stored, msg);
	if (!err)
		err = object_put(s, name, tally_buf_bytes(&stored), msg);
	tally_buf_fini(&stored);
	return err;
}

static int on_seeded(const char *name, uint64_t size, void *arg)
{
	struct tally_errmsg msg;

	(void)size;
	return object_delete(arg, name, &msg);
}

void bucket_seed_abort(struct object_store *s, const char *cluster)
{
	char name[BUCKET_NAME_LEN];
	struct tally_errmsg msg;

	(void)snprintf(name, sizeof(name), "%s/", cluster);
	if (object_list(s, name, NULL, on_seeded, s, &msg))
		return;
	(void)snprintf(name, sizeof(name), DESCRIPTORS "%s", cluster);
	(void)on_seeded(name, 0, s);
}
