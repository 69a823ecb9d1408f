// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include "offline/raftdir.h"

/* Fuzz the parsers of log segments and configurations. */

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct raftdir *d = malloc(sizeof(*d));
	struct raftdir_conf *c = malloc(sizeof(*c));

	if (!d || !c)
		abort();
	raftdir_scan_segment(tally_bytes(data, size), 1, d);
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
