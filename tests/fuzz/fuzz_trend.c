// SPDX-License-Identifier: Apache-2.0
/* Fuzz the reader of metrics.csv. What it retains must survive being saved and
 * loaded again. */
#include <config.h>

#include <stdlib.h>

#include "daemon/metrics/trend.h"

/* 2026-01-31T00:00:00Z, shortly after the rows of the corpus. */
#define NOW_NS (INT64_C(1769817600) * NS_PER_S)

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static int reload(struct tally_bytes text, struct tally_buf *out)
{
	struct trend *t = trend_new();
	int err = trend_parse(t, text);

	tally_buf_init(out, TREND_TEXT_MAX);
	trend_render(t, NOW_NS, out);
	tally_assert(!out->err);
	free(t);
	return err;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct tally_buf first, second;
	int err = reload(tally_bytes(data, size), &first);

	tally_assert(!err || err == TALLY_ECORRUPT);
	tally_assert(reload(tally_buf_bytes(&first), &second) == 0);
	tally_assert(
	    tally_bytes_eq(tally_buf_bytes(&first), tally_buf_bytes(&second)));
	tally_buf_fini(&first);
	tally_buf_fini(&second);
	return 0;
}
