// SPDX-License-Identifier: Apache-2.0
/* Fuzzes the reader of legacy backups, schedules and the requests of members;
 * the first byte selects one. Hashes are recomputed, as an attacker would do.
 */
#include <config.h>

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "daemon/recovery/remote.h"
#include "lib/forge.h"
#include "repo/keeper/schedule.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_MAX = 1 << 20 };

/* The input is the manifest (m), the records (r), the tar member that holds
 * them (t), or else the whole file. */
static void fuzz_legacy(uint8_t kind, const uint8_t *p, size_t len)
{
	static const char records[] = "\1\0\0\0\1\0\0\0av\1\0\0\0\0\0\0\0b";
	char *text = tally_memdup(p, len);
	struct tally_errmsg msg = {""};
	struct tally_buf part, file;
	int err;

	tally_buf_init(&part, SIZE_MAX);
	tally_buf_init(&file, SIZE_MAX);
	forge_part(kind == 'r' ? tally_bytes(p, len)
			       : tally_bytes(records, sizeof(records) - 1),
	    &part);
	if (kind == 'm' || kind == 'r' || kind == 't')
		forge_file(
		    kind == 't' ? tally_bytes(p, len) : tally_buf_bytes(&part),
		    kind == 'm' ? text : forge_manifest(), &file);
	else
		tally_buf_put(&file, p, len);
	forge_sign(&file);
	err = forge_read(tally_buf_bytes(&file), NULL, &msg);
	tally_assert(!err == !*msg.text);
	tally_buf_fini(&part);
	tally_buf_fini(&file);
	free(text);
}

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
	else if (data[0] == 'q')
		fuzz_request(data + 1, size - 1);
	else
		fuzz_legacy(data[0], data + 1, size - 1);
	return 0;
}
