// SPDX-License-Identifier: Apache-2.0
/* Writes a materialized recovery point as a backup file. */
#include <config.h>

#include "backup/pack.h"

#include <fcntl.h>
#include <stdlib.h>

#include "backup/catalog.h"
#include "backup/create.h"
#include "base/mem.h"
#include "blob/chunk.h"

static int read_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	return chunk_get(arg, hash, buf, out_len);
}

int backup_pack(const char *dir, int *out_fd, struct tally_errmsg *msg)
{
	char id[BACKUP_ID_LEN + 1];
	struct backup_take take = {.dir = dir,
	    .id = id,
	    .label = "",
	    .created_ns = tally_clock_real_ns(),
	    .on_chunk = read_chunk};
	char *path = tally_format("%s/" RECOVERY_BLOBS, dir);
	struct backup_manifest manifest;
	struct chunks *chunks = NULL;
	struct store *store = NULL;
	int err = chunks_open(path, 0, &chunks, msg);

	free(path);
	if (err)
		return err;
	take.arg = chunks;
	err = store_open(dir, &(struct store_opts){0}, &store, msg);
	if (!err)
		err = backup_catalog_new_id(dir, take.created_ns, id, msg);
	if (!err)
		err = backup_take(store, &take, &manifest, msg);
	store_close(store);
	chunks_close(chunks);
	if (err)
		return err;
	backup_manifest_fini(&manifest);
	path = tally_format("%s/%s/data", dir, id);
	*out_fd = open(path, O_RDONLY | O_CLOEXEC);
	err = *out_fd < 0 ? tally_fail_errno(msg, "open", path) : 0;
	free(path);
	return err;
}
