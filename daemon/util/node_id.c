// SPDX-License-Identifier: Apache-2.0
/* Reads and creates node.json. */
#include <config.h>

#include "daemon/util/node_id.h"

#include <cjson/cJSON.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/file.h"
#include "base/json_writer.h"
#include "daemon/util/data_dir.h"

#define NODE_ID_NEXT "next-node.json"

enum { NODE_ID_FILE_MAX = 4096, NODE_ID_FORMAT = 2 };

static const uint64_t node_id_max = (1ULL << 53) - 1; /* exact in JSON */

static int node_id_read(const char *path, uint64_t *out, uint64_t *out_first,
    struct tally_errmsg *msg)
{
	char text[NODE_ID_FILE_MAX];
	const cJSON *id, *format;
	cJSON *json;
	ssize_t n;
	int fd = open(path, O_RDONLY | O_CLOEXEC);

	if (fd < 0 && errno != EIO)
		return errno == ENOENT ? TALLY_ENOTFOUND
				       : tally_fail_errno(msg, "open", path);
	n = fd < 0 ? -1 : read(fd, text, sizeof(text) - 1);
	if (fd >= 0)
		(void)close(fd);
	text[n < 0 ? 0 : n] = '\0';
	json = cJSON_Parse(text);
	id = cJSON_GetObjectItemCaseSensitive(json, "node_id");
	format = cJSON_GetObjectItemCaseSensitive(json, "format");
	*out = cJSON_IsString(id) ? strtoull(id->valuestring, NULL, 10) : 0;
	id = cJSON_GetObjectItemCaseSensitive(json, "first_id");
	*out_first =
	    cJSON_IsString(id) ? strtoull(id->valuestring, NULL, 10) : *out;
	n = cJSON_IsNumber(format) ? format->valueint : 0;
	cJSON_Delete(json);
	if (n > NODE_ID_FORMAT)
		return tally_fail(msg, TALLY_EVERSION,
		    "%s was written by a newer tallyd", path);
	if (*out == 0)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s has no valid node_id: restore the file or use a new data directory",
		    path);
	return 0;
}

static int node_id_write(const char *dir, const char *name, uint64_t id,
    uint64_t first, struct tally_errmsg *msg)
{
	struct tally_buf text = tally_buf(SIZE_MAX);
	struct json_writer w;
	int err;

	json_begin(&w, &text);
	json_u64(&w, "format", NODE_ID_FORMAT);
	json_u64_str(&w, "node_id", id);
	json_u64_str(&w, "first_id", first);
	err = json_finish_line(&w);
	if (!err)
		err = tally_file_put(dir, name, tally_buf_bytes(&text));
	tally_buf_fini(&text);
	return err ? tally_fail(msg, err, "cannot write %s/%s: %s", dir, name,
			 tally_err_text(err))
		   : 0;
}

int node_id_check(const char *data_dir, uint64_t wanted, bool has_log,
    uint64_t *out, struct tally_errmsg *msg)
{
	const struct tally_path path = data_dir_path(data_dir, "node.json");
	uint64_t first = 0;
	int err = node_id_read(path.s, out, &first, msg);

	if (err == 0 && wanted && wanted != *out && wanted != first)
		return tally_fail(msg, TALLY_EINVAL,
		    "node_id is %" PRIu64 ", but %s contains %" PRIu64
		    ": remove the setting or use a new data directory",
		    wanted, path.s, *out);
	if (err != TALLY_ENOTFOUND)
		return err;
	if (has_log)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s is missing, but %s/raft holds a log: "
		    "recreate the file ({\"format\":%d,\"node_id\":\"ID\"} with this node's previous id), "
		    "rejoin with a new data directory and --join, "
		    "or restore a backup",
		    path.s, data_dir, NODE_ID_FORMAT);
	*out = 0;
	return 0;
}

static uint64_t node_id_random(void)
{
	uint64_t id;

	randombytes_buf(&id, sizeof(id));
	return id % node_id_max + 1;
}

int node_id_load(const char *data_dir, uint64_t wanted, uint64_t *out,
    struct tally_errmsg *msg)
{
	int err = node_id_check(data_dir, wanted, false, out, msg);

	if (err || *out)
		return err;
	*out = wanted ? wanted : node_id_random();
	return node_id_write(data_dir, "node.json", *out, *out, msg);
}

uint64_t node_id_pending(const char *data_dir)
{
	const struct tally_path path = data_dir_path(data_dir, NODE_ID_NEXT);
	uint64_t id, first;

	return node_id_read(path.s, &id, &first, NULL) ? 0 : id;
}

uint64_t node_id_next(const char *data_dir, uint64_t used)
{
	uint64_t id = node_id_pending(data_dir);

	if (id && id != used)
		return id;
	id = node_id_random();
	/* Without the file, a crash can only leave an unused spare behind. */
	(void)node_id_write(data_dir, NODE_ID_NEXT, id, id, NULL);
	return id;
}

int node_id_replace(const char *data_dir, uint64_t id, uint64_t wanted,
    struct tally_errmsg *msg)
{
	uint64_t old, first = 0;
	int err;

	(void)node_id_read(
	    data_dir_path(data_dir, "node.json").s, &old, &first, NULL);
	err = node_id_write(
	    data_dir, "node.json", id, wanted ? wanted : first, msg);
	if (!err)
		(void)unlink(data_dir_path(data_dir, NODE_ID_NEXT).s);
	return err;
}
