// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include "offline/raftdir_priv.h"

/* Fuzz the parsers of log segments and configurations. */

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Scan an open segment that starts at index 1. */
static void scan_segment(const uint8_t *data, size_t size, struct raftdir *out)
{
	const struct raftdir_file f = {-1, data, size};
	struct raftdir_ctx c = {.out = out, .next = 1};

	*out = (struct raftdir){0};
	tally_buf_init(&c.fingerprints, SIZE_MAX);
	(void)!raftdir_segment(&c, &f, "segment", 0);
	tally_buf_fini(&c.fingerprints);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct raftdir *d = malloc(sizeof(*d));
	struct raftdir_conf *c = malloc(sizeof(*c));

	if (!d || !c)
		abort();
	scan_segment(data, size, d);
	if (d->last_index && !d->first_index)
		abort();
	if (raftdir_conf_decode(tally_bytes(data, size), c) == 0)
		for (unsigned i = 0; i < c->n; i++)
			if (!raftdir_role_name(c->members[i].role))
				abort();
	free(d);
	free(c);
	return 0;
}
