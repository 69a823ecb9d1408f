/* SPDX-License-Identifier: Apache-2.0
 *
 * A deterministic generator of random commands. It uses few names, so that
 * commands interact, and covers most types and flags, two tenants, callers,
 * transactions and idempotency keys.
 */
#ifndef TALLY_TESTS_GEN_H
#define TALLY_TESTS_GEN_H

#include "wire/replication/cmd.h"

enum { GEN_VALUE_MAX = 40, GEN_PATH_MAX = 16 };

/* Get the current attributes of op's key, so that preconditions can be made to
 * hold. Returns false if it does not exist. */
typedef bool (*gen_peek_fn)(
    const struct cmd *op, struct tally_attr *out, void *arg);

struct gen {
	uint64_t state;
	gen_peek_fn peek;      /* NULL: guess */
	bool has_foreign_keys; /* the store has entries that must not change */
	bool makes_links;
	void *arg;
	char key[GEN_PATH_MAX];
	char key2[GEN_PATH_MAX];
	char value[GEN_VALUE_MAX + 8];
	char old[8];
	char idem[4];
	struct tally_buf txn;
};

void gen_init(struct gen *g, uint64_t seed);
void gen_fini(struct gen *g);
/* A number below n. */
uint32_t gen_below(struct gen *g, uint32_t n);
/* The bytes live until the next call. */
void gen_op(struct gen *g, struct cmd *out);

#endif
