// SPDX-License-Identifier: Apache-2.0
/* Fuzzes schedules and the requests of members; the first byte selects one. */
#include <config.h>

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "daemon/recovery/remote.h"
#include "repo/retention/schedule.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_MAX = 1 << 20 };

static void fuzz_schedule(const uint8_t *p, size_t len)
{
	char *text = tally_memdup(p, len);
	struct schedule s;

	if (schedule_parse(text, &s, NULL) == 0)
		tally_assert(schedule_next(&s, 1795260720) > 1795260720);
	free(text);
}

static void fuzz_request(const uint8_t *p, size_t len)
{
	struct backup_remote r;
	struct tally_buf b;

	if (backup_remote_decode(tally_bytes(p, len), &r) != 0)
		return;
	tally_assert(!strstr(r.name, ".."));
	tally_buf_init(&b, FUZZ_MAX);
	backup_remote_encode(&r, &b);
	tally_assert(tally_bytes_eq(tally_buf_bytes(&b), tally_bytes(p, len)));
	tally_buf_fini(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	if (size < 1 || size > FUZZ_MAX)
		return 0;
	if (data[0] == 'c')
		fuzz_schedule(data + 1, size - 1);
	else
		fuzz_request(data + 1, size - 1);
	return 0;
}
