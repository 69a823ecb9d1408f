// SPDX-License-Identifier: Apache-2.0
/* The records of rollouts and reports must be rejected or round-trip. */
#include <config.h>

#include "wire/record/rollout.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	const struct tally_bytes in = tally_bytes(data, size);
	static struct rollout rollout;
	struct rollout_report report;
	struct tally_buf b;

	tally_buf_init(&b, 1 << 20);
	if (!rollout_decode(in, &rollout))
		rollout_encode(&rollout, &b);
	else if (!rollout_report_decode(in, &report))
		rollout_report_encode(&report, &b);
	tally_assert(!b.len || tally_bytes_eq(tally_buf_bytes(&b), in));
	tally_buf_fini(&b);
	return 0;
}
