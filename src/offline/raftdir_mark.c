// SPDX-License-Identifier: Apache-2.0
/* The log mark: its encoding, and the comparison of a log with it. */
#include <config.h>

#include "offline/raftdir_priv.h"

#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum {
	MARK_MAGIC = 0x324b4d54, /* "TMK2" */
	MARK_CRC_AT = RAFTDIR_MARK_LEN - 4,
};

void raftdir_mark_encode(
    const struct raftdir_mark *m, uint8_t out[RAFTDIR_MARK_LEN])
{
	put_le32(out, MARK_MAGIC);
	put_le64(out + 4, m->node_id);
	memcpy(out + 12, m->cluster_id, RAFTDIR_CLUSTER_LEN);
	put_le64(out + 28, m->term);
	put_le64(out + 36, m->vote);
	put_le64(out + 44, m->last_index);
	put_le64(out + 52, m->committed.index);
	put_le32(out + 60, m->committed.epoch);
	put_le64(out + 64, m->appended.index);
	put_le32(out + 72, m->appended.epoch);
	put_le32(out + MARK_CRC_AT, raftdir_crc(out, MARK_CRC_AT, 0));
}

bool raftdir_mark_read(const char *data_dir, struct raftdir_mark *out)
{
	uint8_t raw[RAFTDIR_MARK_LEN];
	char path[PATH_MAX];
	ssize_t n;
	int fd;

	(void)snprintf(path, sizeof(path), "%s/" RAFTDIR_MARK_FILE, data_dir);
	fd = open(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return false;
	n = read(fd, raw, sizeof(raw));
	(void)close(fd);
	if (n != (ssize_t)sizeof(raw) || get_le32(raw) != MARK_MAGIC ||
	    get_le32(raw + MARK_CRC_AT) != raftdir_crc(raw, MARK_CRC_AT, 0))
		return false;
	out->node_id = get_le64(raw + 4);
	memcpy(out->cluster_id, raw + 12, RAFTDIR_CLUSTER_LEN);
	out->term = get_le64(raw + 28);
	out->vote = get_le64(raw + 36);
	out->last_index = get_le64(raw + 44);
	out->committed =
	    (struct log_position){get_le64(raw + 52), get_le32(raw + 60)};
	out->appended =
	    (struct log_position){get_le64(raw + 64), get_le32(raw + 72)};
	return true;
}

bool raftdir_compare_mark(const struct raftdir_mark *m, uint64_t node_id,
    const uint8_t *cluster_id, struct raftdir *log)
{
	char why[sizeof(log->why)] = "";

	/* A term is stored before any entry of that term. */
	if (log->term < log->last_term)
		raftdir_defect(log, RAFTDIR_CORRUPT, "metadata1", 0,
		    "the stored term is older than the last entry");
	if (!m || memcmp(m->cluster_id, cluster_id, RAFTDIR_CLUSTER_LEN) != 0 ||
	    (m->node_id != node_id && !log->last_index))
		return false;
	if (m->node_id != node_id)
		(void)snprintf(why, sizeof(why),
		    "the log belongs to node %" PRIu64 ", not %" PRIu64,
		    m->node_id, node_id);
	else if (log->last_index < m->last_index)
		(void)snprintf(why, sizeof(why),
		    "entries %" PRIu64 " to %" PRIu64 " were lost",
		    log->last_index + 1, m->last_index);
	else if (log->term < m->term ||
		 (log->term == m->term && m->vote && log->vote != m->vote))
		(void)snprintf(why, sizeof(why),
		    "term %" PRIu64 " or its vote was lost", m->term);
	if (*why) {
		char file[RAFTDIR_NAME_MAX] = RAFTDIR_MARK_FILE;

		/* What looked like an interrupted write is the culprit. */
		if (log->state == RAFTDIR_TORN)
			memcpy(file, log->file, sizeof(file));
		raftdir_defect(log, RAFTDIR_CORRUPT, file, log->offset, why);
	}
	return log->state != RAFTDIR_CORRUPT;
}

bool raftdir_check_mark(const char *data_dir, uint64_t node_id,
    const uint8_t *cluster_id, struct raftdir *log)
{
	struct raftdir_mark m;
	const bool has_mark = raftdir_mark_read(data_dir, &m);

	return raftdir_compare_mark(
	    has_mark ? &m : nullptr, node_id, cluster_id, log);
}
