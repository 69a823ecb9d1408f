// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/sample.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include "base/file.h"
#include "lib/run.h"
#include "wire/record/api_key.h"

static void run(struct tfsm *f, enum tally_space space, struct cmd op)
{
	op.space = (uint8_t)space;
	RUN_MUST(tfsm_run(f, &op) == 0);
}

static void add_keys(struct tfsm *f)
{
	static char big[(32 << 10) + 1];
	struct cmd op = tfsm_op_rename("d/file", "d/link");

	RUN_MUST(tfsm_set(f, "d/file", "value") == 0);
	op.type = CMD_LINK;
	run(f, TALLY_SPACE_KEYS, op);
	op = tfsm_op_value(CMD_SET, "brief", "value");
	op.ttl_ms = 60000;
	op.idem = tally_bytes_str("once");
	run(f, TALLY_SPACE_KEYS, op);
	op.tenant = tfsm_tenant(f, "shop");
	run(f, TALLY_SPACE_KEYS, op);
	RUN_MUST(tfsm_set(f, "big", memset(big, 'x', sizeof(big) - 1)) == 0);
	run(f, TALLY_SPACE_KEYS, tfsm_op_value(CMD_APPEND, "big", "tail"));
	op = tfsm_op(CMD_LOCK, "d/file");
	op.lock.session.lease_ms = 60000;
	run(f, TALLY_SPACE_KEYS, op);
}

static void add_other_spaces(struct tfsm *f)
{
	const uint8_t hashes[2 * BLOB_HASH_LEN] = {1, [BLOB_HASH_LEN] = 2};
	struct cmd op = tfsm_op(CMD_SET, "blob");
	struct tally_buf value;

	tally_buf_init(&value, 1024);
	for (uint64_t size = 1; size <= 2; size++) {
		tally_buf_reset(&value);
		blob_list_encode(
		    &(struct blob_list){BLOB_CHUNK + size, 2, hashes}, &value);
		op.value = tally_buf_bytes(&value);
		run(f, TALLY_SPACE_BLOBS, op);
	}
	op = tfsm_op_value(CMD_PUBLISH, "topic", "event\n");
	run(f, TALLY_SPACE_EVENTS, op);
	op.ttl_ms = 60000;
	run(f, TALLY_SPACE_EVENTS, op);
	tally_buf_reset(&value);
	apikey_record_encode(&(struct apikey_record){.role = APIKEY_ADMIN,
				 .tenant = tally_bytes_str("shop")},
	    &value);
	op = tfsm_op(CMD_SET, "0100000000000000");
	op.tenant = tally_bytes_str(KEY_STORE_TENANT);
	op.value = tally_buf_bytes(&value);
	run(f, TALLY_SPACE_AUTH, op);
	tally_buf_fini(&value);
}

void sample_open(struct tfsm *f)
{
	tfsm_open(f);
	f->journal_bytes = 1 << 20;
	tfsm_reopen(f);
	add_keys(f);
	add_other_spaces(f);
}

void sample_save(struct tfsm *f, struct tally_buf *out)
{
	char path[PATH_MAX];

	(void)snprintf(path, sizeof(path), "%s/data.mdb", f->dir);
	tally_buf_init(out, SIZE_MAX);
	RUN_MUST(tally_file_get(path, out, NULL) == 0);
}

void sample_write(const char *dir, struct tally_bytes bytes)
{
	char path[PATH_MAX];
	FILE *file;

	(void)mkdir(dir, 0700);
	(void)snprintf(path, sizeof(path), "%s/data.mdb", dir);
	(void)remove(path); /* a store may have it open */
	file = fopen(path, "we");
	RUN_MUST(file && fwrite(bytes.p, 1, bytes.len, file) == bytes.len);
	RUN_MUST(fclose(file) == 0);
}
