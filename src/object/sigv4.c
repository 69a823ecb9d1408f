// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "object/sigv4.h"

#include <ctype.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "base/buf.h"
#include "base/mem.h"

enum { HASH_LEN = crypto_hash_sha256_BYTES };

/* out may be key. */
static void hmac(const void *key, size_t key_len, const char *text, void *out)
{
	crypto_auth_hmacsha256_state state;

	crypto_auth_hmacsha256_init(&state, key, key_len);
	crypto_auth_hmacsha256_update(
	    &state, (const uint8_t *)text, strlen(text));
	crypto_auth_hmacsha256_final(&state, out);
}

/* Hash the canonical request, and list the names of its headers. */
static void hash_request(
    const struct sigv4_request *r, struct tally_buf *names, uint8_t *out)
{
	const int path_len = (int)strcspn(r->target, "?");
	const char *query = r->target + path_len;
	struct tally_buf text;

	tally_buf_init(&text, SIZE_MAX);
	tally_buf_printf(&text, "%s\n%.*s\n%s\n", r->method, path_len,
	    r->target, query + (*query == '?'));
	for (char *const *header = r->headers; *header; header++) {
		const char *p = *header;

		for (; *p != ':'; p++) {
			tally_buf_u8(&text, (uint8_t)tolower(*p));
			tally_buf_u8(names, (uint8_t)tolower(*p));
		}
		tally_buf_printf(&text, ":%s\n", p + strlen(": "));
		tally_buf_u8(names, header[1] ? ';' : '\0');
	}
	tally_buf_printf(&text, "\n%s\n%s", (char *)names->p, r->body_hash);
	crypto_hash_sha256(out, text.p, text.len);
	tally_buf_fini(&text);
}

char *sigv4_sign(
    const struct sigv4_request *r, const struct s3_credentials *keys)
{
	char *scope =
	    tally_format("%.8s/%s/s3/aws4_request", r->time, r->region);
	char *secret = tally_format("AWS4%s", keys->secret), *text, *line;
	char hex[2 * HASH_LEN + 1], date[sizeof("20130524")] = "";
	struct tally_buf names;
	uint8_t hash[HASH_LEN];

	tally_buf_init(&names, SIZE_MAX);
	hash_request(r, &names, hash);
	text = tally_format("AWS4-HMAC-SHA256\n%s\n%s\n%s", r->time, scope,
	    sodium_bin2hex(hex, sizeof(hex), hash, HASH_LEN));
	memcpy(date, r->time, sizeof(date) - 1);
	hmac(secret, strlen(secret), date, hash);
	hmac(hash, HASH_LEN, r->region, hash);
	hmac(hash, HASH_LEN, "s3", hash);
	hmac(hash, HASH_LEN, "aws4_request", hash);
	hmac(hash, HASH_LEN, text, hash);
	line = tally_format("Authorization: AWS4-HMAC-SHA256 Credential=%s/%s, "
			    "SignedHeaders=%s, Signature=%s",
	    keys->id, scope, (char *)names.p,
	    sodium_bin2hex(hex, sizeof(hex), hash, HASH_LEN));
	sodium_memzero(secret, strlen(secret));
	free(secret);
	free(scope);
	free(text);
	tally_buf_fini(&names);
	return line;
}
