// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "daemon/util/rate.h"

enum { S = 1000000000 };

static struct rate *r;
static struct rate_answer is;
static const uint8_t me[RATE_CLIENT_LEN] = {1}, you[RATE_CLIENT_LEN] = {2};

START_TEST(burst_then_steady_rate)
{
	const struct rate_limit l = {.limit = 2, .burst = 3};
	int64_t now = 5 * (int64_t)S;

	r = rate_new();
	for (unsigned left = 3; left--;) {
		ck_assert(rate_take(r, me, 0, &l, now, &is));
		ck_assert_uint_eq(is.left, left);
	}
	ck_assert(!rate_take(r, me, 0, &l, now, &is));
	ck_assert_uint_eq(is.wait_s, 1);
	/* Other clients and kinds have separate buckets. */
	ck_assert(rate_take(r, you, 0, &l, now, &is));
	ck_assert(rate_take(r, me, 1, &l, now, &is));
	now += S / 2;
	ck_assert(rate_take(r, me, 0, &l, now, &is));
	ck_assert(!rate_take(r, me, 0, &l, now, &is));
	/* Refilling stops at the burst size. */
	now += 100 * (int64_t)S;
	for (int i = 0; i < 3; i++)
		ck_assert(rate_take(r, me, 0, &l, now, &is));
	ck_assert(!rate_take(r, me, 0, &l, now, &is));
	rate_free(r);
}
END_TEST

START_TEST(new_limit_applies_immediately)
{
	const struct rate_limit high = {.limit = 1000}, low = {.limit = 1};

	r = rate_new();
	for (int i = 0; i < 1000; i++)
		ck_assert(rate_take(r, me, 0, &high, S, &is));
	ck_assert(!rate_take(r, me, 0, &high, S, &is));
	ck_assert(!rate_take(r, me, 0, &low, S, &is));
	ck_assert(rate_take(r, me, 0, &low, 2 * (int64_t)S, &is));
	ck_assert(!rate_take(r, me, 0, &low, 2 * (int64_t)S, &is));
	ck_assert(rate_take(r, me, 0, &high, 2 * (int64_t)S + S / 100, &is));
	rate_free(r);
}
END_TEST

/* There are more clients than buckets. */
START_TEST(busy_client_is_not_evicted)
{
	const struct rate_limit slow = {.limit = 1, .burst = 10};
	const struct rate_limit fast = {.limit = 100};
	uint8_t client[RATE_CLIENT_LEN] = {3};

	r = rate_new();
	for (int i = 0; i < 10; i++)
		ck_assert(rate_take(r, me, 0, &slow, S, &is));
	for (unsigned i = 0; i < 8 * RATE_SETS * RATE_WAYS; i++) {
		client[1] = (uint8_t)i;
		client[2] = (uint8_t)(i >> 8);
		client[3] = (uint8_t)(i >> 16);
		ck_assert(rate_take(r, client, 0, &fast, S, &is));
	}
	ck_assert(!rate_take(r, me, 0, &slow, S, &is));
	rate_free(r);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {burst_then_steady_rate,
	    new_limit_applies_immediately, busy_client_is_not_evicted};

	return RUN_TESTS("rate", tests);
}
