// SPDX-License-Identifier: Apache-2.0
/* Reads and relabels the store of a stopped node. */
#include <config.h>

#include "offline/peek.h"

#include <stdlib.h>
#include <string.h>

#include "base/file.h"
#include "base/json_reader.h"
#include "base/mem.h"

enum { NODE_FILE_MAX = 4096, NODE_FORMAT_OLD = 1 };

/* This identifies a directory whose store is missing or corrupt. */
static bool has_older_node_file(const char *path)
{
	struct tally_buf text = tally_buf(NODE_FILE_MAX);
	cJSON *json =
	    tally_file_get(path, &text, NULL) ? NULL : json_parse(&text);
	const uint64_t format = json_get_u64(json, "format");

	cJSON_Delete(json);
	tally_buf_fini(&text);
	return format == NODE_FORMAT_OLD;
}

int peek_check_release(const char *data_dir, struct tally_errmsg *msg)
{
	char *node = tally_format("%s/node.json", data_dir);
	char *store = tally_format("%s/state/data.mdb", data_dir);
	const bool is_older =
	    store_is_older(store) || has_older_node_file(node);
	const int err = store_check_lmdb_format(store, msg);

	free(node);
	free(store);
	if (!is_older)
		return err;
	return tally_fail(msg, TALLY_EVERSION,
	    "%s was written by TallyFS 0.13.0 or earlier, and has not been changed; "
	    "to move the whole cluster, start that release again on every node, "
	    "and run `tally backup create` and `tally backup download latest FILE`, "
	    "then with this one `tally restore --from FILE --data-dir NEW-DIR`; see MIGRATION.md",
	    data_dir);
}

int peek_store(
    const char *path, bool is_full, struct peek *out, struct tally_errmsg *msg)
{
	struct store_info info;
	int err = store_verify(path, is_full, &info, msg);

	out->state = info.state;
	memcpy(out->cluster_id, info.cluster_id, sizeof(out->cluster_id));
	state_hash_hex(&info.state.hash, out->state_hash);
	return err;
}

int peek_put_cluster_id(const char *state_dir,
    const uint8_t id[STORE_CLUSTER_ID_LEN], uint64_t after,
    struct tally_errmsg *msg)
{
	struct store_opts opts = {.create = false};
	struct store *s;
	int err = store_open(state_dir, &opts, &s, msg);

	if (err)
		return err;
	err = store_replace_cluster_id(s, id, after);
	store_close(s);
	return err ? tally_fail(msg, err, "cannot write the store %s: %s",
			 state_dir, tally_err_text(err))
		   : 0;
}
