/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of API keys and their records; see doc/dev/FORMAT.md. A key is
 * "tally_" followed by an ID and a secret in base64. The record holds the key's
 * rights and only a hash of the secret.
 */
#ifndef TALLY_WIRE_RECORD_API_KEY_H
#define TALLY_WIRE_RECORD_API_KEY_H

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

/* The internal tenant that holds the records. */
#define KEY_STORE_TENANT "_keys"

#define KEY_REVOKED_SUFFIX ".revoked"
#define KEY_XATTR_DISABLED "user.disabled" /* empty */
#define KEY_XATTR_USED "user.used"         /* le64 seconds since 1970 */

/* The beginning of a user's credential; see daemon/api/credential.h. */
#define CREDENTIAL_PREFIX "tally_user_"

enum {
	CREDENTIAL_LIFETIME_MS = 300000,
	/* The bytes that all credentials of one key share: the prefix, the
	 * key's ID and a separator. */
	CREDENTIAL_KEY_LEN = sizeof(CREDENTIAL_PREFIX) + 16,
	/* No API key is that long, so a random one is never mistaken for it. */
	CREDENTIAL_LEN_MIN = 64,
};

enum {
	APIKEY_VERSION = 2,
	APIKEY_VERSION_RIGHTS = 3, /* only with backs_up or an owner */
	APIKEY_ID_LEN = 8,
	APIKEY_SECRET_LEN = 24,
	APIKEY_HASH_LEN = 32, /* BLAKE2b-256 of the secret */
	APIKEY_RAW_LEN = APIKEY_ID_LEN + APIKEY_SECRET_LEN,
	APIKEY_TEXT_MAX = 64,
	APIKEY_NAME_MAX = 128,
	APIKEY_ALLOW_MAX = 1024,
};

enum apikey_role {
	APIKEY_READONLY = 1,
	APIKEY_READWRITE = 2,
	APIKEY_ADMIN = 3
};

struct apikey_record {
	enum apikey_role role;
	uint8_t hash[APIKEY_HASH_LEN];
	struct tally_bytes tenant;
	struct tally_bytes prefix; /* paths must start with this */
	struct tally_bytes name;   /* a label for display */
	uint8_t
	    parent[APIKEY_ID_LEN]; /* key that this is an alias of, or zeros */
	struct tally_bytes allow;  /* client addresses (net.h); empty = any */
	bool backs_up; /* may use the operations with OP_BACKUP_KEY */
	/* The user and group that it acts as. Both are 0 if it has no owner. */
	uint32_t owner_uid, owner_gid;
};

/* Report whether k is encoded in APIKEY_VERSION_RIGHTS. */
static inline bool apikey_has_rights(const struct apikey_record *k)
{
	return k->backs_up || k->owner_uid;
}

/* Return text without surrounding white space and a leading "Bearer". */
struct tally_bytes apikey_strip(struct tally_bytes text);
/* Report whether stripped text has the form of a user's credential. */
static inline bool apikey_is_credential(struct tally_bytes text)
{
	return text.len >= CREDENTIAL_LEN_MIN &&
	       tally_bytes_starts(text, tally_bytes_str(CREDENTIAL_PREFIX));
}

/* Strip a key, and parse it into its ID and secret. Returns false if it is
 * malformed. */
bool apikey_parse(struct tally_bytes text, uint8_t raw[APIKEY_RAW_LEN]);
void apikey_text(const uint8_t raw[APIKEY_RAW_LEN], char out[APIKEY_TEXT_MAX]);

void apikey_record_encode(const struct apikey_record *k, struct tally_buf *out);
/* Decode a record; strings in out point into in. Returns 0, TALLY_EVERSION or
 * TALLY_ECORRUPT. */
int apikey_record_decode(
    struct tally_bytes in, struct apikey_record *out) TALLY_MUST_CHECK;

#endif
