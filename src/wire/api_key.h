/* SPDX-License-Identifier: Apache-2.0
 *
 * API keys: "tally_" and, in base64, a number and a secret. The record of one
 * says who may do what with it; the key itself is nowhere. Encode and decode
 * only; doc/FORMAT.md has the byte table.
 */
#ifndef TALLY_WIRE_API_KEY_H
#define TALLY_WIRE_API_KEY_H

#include <stdbool.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

enum {
	APIKEY_VERSION = 2,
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
	struct tally_bytes prefix; /* of the names that it may use */
	struct tally_bytes name;   /* for people */
	/* Version 2: */
	uint8_t
	    parent[APIKEY_ID_LEN]; /* an alias of this key, whose role, tenant,
				   prefix and addresses it has; 0: is none */
	struct tally_bytes allow;  /* addresses, as net.h has them; empty: all
				    */
};

/* The text of a key, also with blanks or the word that precedes it in a header.
 */
bool apikey_parse(struct tally_bytes text, uint8_t raw[APIKEY_RAW_LEN]);
void apikey_text(const uint8_t raw[APIKEY_RAW_LEN], char out[APIKEY_TEXT_MAX]);

void apikey_record_encode(const struct apikey_record *k, struct tally_buf *out);
/* Bytes in out point into in. 0, TALLY_EVERSION or TALLY_ECORRUPT. */
int apikey_record_decode(
    struct tally_bytes in, struct apikey_record *out) TALLY_MUST_CHECK;

#endif
