// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/util/node_id.h"

#include <cjson/cJSON.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/file.h"

enum { NODE_ID_FILE_MAX = 4096, NODE_ID_FORMAT = 1 };

static const uint64_t node_id_max = (1ULL << 53) - 1; /* exact in JSON */

static int node_id_read(
    const char *path, uint64_t *out, struct tally_errmsg *msg)
{
	char text[NODE_ID_FILE_MAX];
	const cJSON *id, *format;
	cJSON *json;
	ssize_t n;
	int fd = open(path, O_RDONLY | O_CLOEXEC);

	if (fd < 0)
		return errno == ENOENT
			   ? TALLY_ENOTFOUND
			   : tally_fail(msg, tally_err_from_errno(errno),
				 "cannot open %s: %s", path, strerror(errno));
	n = read(fd, text, sizeof(text) - 1);
	(void)close(fd);
	text[n < 0 ? 0 : n] = '\0';
	json = cJSON_Parse(text);
	id = cJSON_GetObjectItemCaseSensitive(json, "node_id");
	format = cJSON_GetObjectItemCaseSensitive(json, "format");
	*out = cJSON_IsString(id) ? strtoull(id->valuestring, NULL, 10) : 0;
	n = cJSON_IsNumber(format) ? format->valueint : 0;
	cJSON_Delete(json);
	if (n > NODE_ID_FORMAT)
		return tally_fail(msg, TALLY_EVERSION,
		    "%s was written by a newer tallyd", path);
	if (*out == 0)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s holds no node_id: put back the file, or start with a "
		    "new data directory",
		    path);
	return 0;
}

static int node_id_write(
    const char *dir, const char *path, uint64_t id, struct tally_errmsg *msg)
{
	char text[128];
	int n = snprintf(text, sizeof(text),
	    "{\"format\":%d,\"node_id\":\"%" PRIu64 "\"}\n", NODE_ID_FORMAT,
	    id);
	int err =
	    tally_file_put(dir, "node.json", tally_bytes(text, (size_t)n));

	return err ? tally_fail(msg, err, "cannot write %s: %s", path,
			 tally_err_text(err))
		   : 0;
}

/* Its votes and what it acknowledged are the old id's. */
static bool node_id_has_log(const char *data_dir)
{
	char path[NODE_ID_FILE_MAX];
	const struct dirent *e;
	bool has = false;
	DIR *dir;

	(void)snprintf(path, sizeof(path), "%s/raft", data_dir);
	dir = opendir(path);
	while (dir && !has && (e = readdir(dir)))
		has = e->d_name[0] != '.';
	if (dir)
		(void)closedir(dir);
	return has;
}

int node_id_load(const char *data_dir, uint64_t wanted, uint64_t *out,
    struct tally_errmsg *msg)
{
	char path[NODE_ID_FILE_MAX];
	int err;

	(void)snprintf(path, sizeof(path), "%s/node.json", data_dir);
	err = node_id_read(path, out, msg);
	if (err == 0 && wanted && wanted != *out)
		return tally_fail(msg, TALLY_EINVAL,
		    "node_id is %" PRIu64 ", but %s says %" PRIu64
		    ": a node keeps its id as long as it keeps its data",
		    wanted, path, *out);
	if (err != TALLY_ENOTFOUND)
		return err;
	if (node_id_has_log(data_dir))
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s is gone, but %s/raft holds a log: put back the file "
		    "({\"format\":%d,\"node_id\":\"ID\"}, with the id that "
		    "this "
		    "node had), or start with a new data directory and --join "
		    "the others, or restore a backup",
		    path, data_dir, NODE_ID_FORMAT);
	*out = wanted;
	while (*out == 0) {
		randombytes_buf(out, sizeof(*out));
		*out &= node_id_max;
	}
	return node_id_write(data_dir, path, *out, msg);
}
