// SPDX-License-Identifier: Apache-2.0
/* The token bucket table. */
#include <config.h>

#include "daemon/util/rate.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/clock.h"

struct rate_bucket {
	uint8_t client[RATE_CLIENT_LEN];
	uint64_t kind;
	int64_t full_ns; /* time of complete refill; 0 = unused */
};

struct rate {
	uint8_t key[crypto_shorthash_KEYBYTES]; /* prevents chosen collisions */
	struct rate_bucket sets[RATE_SETS][RATE_WAYS];
};

struct rate *rate_new(void)
{
	struct rate *r = tally_new(struct rate);

	randombytes_buf(r->key, sizeof(r->key));
	return r;
}

void rate_free(struct rate *r)
{
	free(r);
}

static struct rate_bucket *rate_find(
    struct rate *r, const uint8_t client[RATE_CLIENT_LEN], uint64_t kind)
{
	struct rate_bucket *set, *oldest;
	uint64_t hash;

	(void)crypto_shorthash(
	    (unsigned char *)&hash, client, RATE_CLIENT_LEN, r->key);
	set = r->sets[(hash + kind) % RATE_SETS];
	oldest = set;
	for (int i = 0; i < RATE_WAYS; i++) {
		if (set[i].full_ns && set[i].kind == kind &&
		    memcmp(set[i].client, client, RATE_CLIENT_LEN) == 0)
			return &set[i];
		if (set[i].full_ns < oldest->full_ns)
			oldest = &set[i];
	}
	memcpy(oldest->client, client, RATE_CLIENT_LEN);
	oldest->kind = kind;
	oldest->full_ns = 0;
	return oldest;
}

bool rate_take(struct rate *r, const uint8_t client[RATE_CLIENT_LEN],
    unsigned kind, const struct rate_limit *l, int64_t now_ns,
    struct rate_answer *out)
{
	const int64_t one = NS_PER_S / l->limit;
	const int64_t all = one * (l->burst ? l->burst : l->limit);
	struct rate_bucket *b = rate_find(r, client, kind);
	int64_t full = b->full_ns > now_ns ? b->full_ns : now_ns;
	int64_t over;

	if (full > now_ns + all) /* the limit was raised */
		full = now_ns + all;
	over = full + one - now_ns - all;
	*out = (struct rate_answer){0};
	if (over > 0) {
		out->wait_s = (unsigned)((over + NS_PER_S - 1) / NS_PER_S);
		return false;
	}
	b->full_ns = full + one;
	out->left = (unsigned)(-over / one);
	return true;
}
