/* SPDX-License-Identifier: Apache-2.0
 *
 * Offline access to libraft's log directory (raft_uv, version 0.22).
 *
 * The scanner reads term, vote, snapshots, entries and configuration in bounded
 * memory, without libraft, and locates the first defect. It validates all
 * input. The directory must not be in use.
 */
#ifndef TALLY_OFFLINE_RAFTDIR_H
#define TALLY_OFFLINE_RAFTDIR_H

#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"
#include "wire/record/lineage.h"

enum {
	RAFTDIR_MEMBERS_MAX = 64,
	RAFTDIR_ADDRESS_MAX = 255,
	RAFTDIR_DATA_MAX = 64, /* bytes of a snapshot descriptor */
	RAFTDIR_NAME_MAX = 96,
	RAFTDIR_CONF_MAX = 1 << 20,
};

/* The data of a snapshot is a descriptor of the store;
 * see doc/dev/FORMAT.md. */
enum {
	RAFTDIR_DESC_LEN = 48,
	RAFTDIR_DESC_MAGIC = 0x31445354, /* "TSD1" */
	RAFTDIR_DESC_CLUSTER_AT = 24,
};

/* libraft's numbers; never renumber. */
enum raftdir_role { RAFTDIR_STANDBY, RAFTDIR_VOTER, RAFTDIR_SPARE };
enum raftdir_type { RAFTDIR_COMMAND = 1, RAFTDIR_BARRIER, RAFTDIR_CHANGE };

struct raftdir_member {
	uint64_t id;
	enum raftdir_role role;
	char address[RAFTDIR_ADDRESS_MAX + 1];
};

struct raftdir_conf {
	uint64_t index; /* log index; 0 if there is no configuration */
	unsigned n;
	struct raftdir_member members[RAFTDIR_MEMBERS_MAX];
};

struct raftdir_snapshot {
	uint64_t index; /* 0 if there is no snapshot */
	uint64_t term;
	uint64_t timestamp;
	uint8_t data[RAFTDIR_DATA_MAX];
	size_t len;
};

enum raftdir_state {
	RAFTDIR_SOUND,
	RAFTDIR_TORN,    /* incomplete last write, as after a crash */
	RAFTDIR_CORRUPT, /* data that was durable is lost */
};

struct raftdir {
	uint64_t term;
	uint64_t vote;
	struct raftdir_snapshot snapshot; /* the newest complete one */
	unsigned n_snapshots;
	unsigned n_closed;    /* segments */
	unsigned n_open;      /* open segments that contain entries */
	uint64_t first_index; /* 0: no entries */
	uint64_t last_index;  /* of the last entry or snapshot, or 0 */
	uint64_t last_term;
	uint64_t bytes;           /* of the entries */
	struct raftdir_conf conf; /* the last, committed or not */

	enum raftdir_state state;
	/* Location and description of the defect, if any. */
	char file[RAFTDIR_NAME_MAX];
	uint64_t offset;
	char why[128];
};

/* Entries are reported in log order until the callback returns false. */
struct raftdir_entry {
	uint64_t index;
	uint64_t term;
	enum raftdir_type type;
	uint32_t len;
	bool is_open;      /* in an open segment, so index is only inferred */
	bool is_misplaced; /* it follows a defect that makes index unreliable */
	const struct raftdir_file *file; /* for raftdir_entry_read */
	uint64_t offset;
	const char *segment;                /* the name of file */
	uint64_t crc_at, data_at, data_len; /* of its batch, in bytes */
};
typedef bool (*raftdir_entry_fn)(const struct raftdir_entry *e, void *arg);
/* Copy the e->len bytes of an entry to out. Valid only during the callback. */
int raftdir_entry_read(
    const struct raftdir_entry *e, void *out) TALLY_MUST_CHECK;

/* Scan dir into *out; on_entry may be NULL. Defects are reported in out->state
 * and are not errors, even an unreadable file. Fails with TALLY_ENOTFOUND if
 * dir does not exist, or with a system error. */
int raftdir_scan(const char *dir, raftdir_entry_fn on_entry, void *arg,
    struct raftdir *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Durably delete the segments of dir if all of them end before its snapshot.
 * libraft leaves them behind if it crashes while it installs the leader's
 * snapshot, and then refuses to load the log. A corrupt log is left alone.
 * Fails as raftdir_scan does. */
int raftdir_drop_superseded(
    const char *dir, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return true if libraft gives its files such a name. */
bool raftdir_is_file_name(const char *name);
/* Return true if dir holds any file of libraft, or cannot be listed. */
bool raftdir_has_files(const char *dir);
/* Read only the newest snapshot; out->index is 0 if it is missing or corrupt.
 * The directory may be in use. Returns system errors only. */
int raftdir_read_snapshot(
    const char *dir, struct raftdir_snapshot *out) TALLY_MUST_CHECK;

/* Decode libraft's configuration encoding, or fail with TALLY_ECORRUPT. */
int raftdir_conf_decode(struct tally_bytes in, struct raftdir_conf *out);
const char *raftdir_role_name(enum raftdir_role role);
/* Return true if s holds a valid descriptor of the store of this cluster. */
bool raftdir_snapshot_matches(
    const struct raftdir_snapshot *s, const uint8_t *cluster_id);

/* --- raftdir_mark.c
 *
 * A log cannot reveal the loss of its own end: a corrupt last write looks like
 * one that a crash interrupted, and a missing file like one never created. The
 * daemon therefore records what it has made durable in a separate file, the log
 * mark (compare the persist records of Alagappan et al., "Protocol-Aware
 * Recovery for Consensus-Based Storage", FAST 2018). The mark may lag the log
 * but never leads it, so it is optional and rarely needs a sync. */

#define RAFTDIR_MARK_FILE "log-mark" /* in the data directory */

enum { RAFTDIR_CLUSTER_LEN = 16, RAFTDIR_MARK_LEN = 80 };

struct raftdir_mark {
	uint64_t node_id;
	uint8_t cluster_id[RAFTDIR_CLUSTER_LEN];
	uint64_t term;
	uint64_t vote;
	uint64_t last_index;
	/* The newest command entries of this log, as far as they are known. */
	struct log_position committed;
	struct log_position appended;
};

void raftdir_mark_encode(
    const struct raftdir_mark *m, uint8_t out[RAFTDIR_MARK_LEN]);
/* Read the mark of data_dir. Returns false if it is missing or invalid. */
bool raftdir_mark_read(const char *data_dir, struct raftdir_mark *out);
/* Set log->state to RAFTDIR_CORRUPT if the scanned log has lost entries, its
 * term or its vote, or is not that of node_id. A mark of another cluster is
 * ignored. Returns true if a mark confirms that the log is complete. */
bool raftdir_check_mark(const char *data_dir, uint64_t node_id,
    const uint8_t *cluster_id, struct raftdir *log);
/* Likewise with a mark that has been read, or NULL. If the log is in use, the
 * mark must be from before the scan, or else it leads the log. */
bool raftdir_compare_mark(const struct raftdir_mark *m, uint64_t node_id,
    const uint8_t *cluster_id, struct raftdir *log);

/* --- raftdir_recover.c */

/* Append a configuration whose only member is the voter id. Fails if libraft
 * cannot load the log. */
int raftdir_recover(const char *dir, uint64_t id, const char *address,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* A committed command that has stopped tallyd. */
struct failed_command {
	uint64_t index, seq; /* of its log entry; 0 if nothing has failed */
	uint32_t position;   /* in the entry, from 1; 0 = the whole entry */
	char name[32];       /* INDEX.POSITION */
	char what[1800];     /* operation, author and cause */
};

/* Atomically and durably make the command f one that the state machine refuses,
 * or only find it if is_dry. Can be repeated. Any thread. Fails with
 * TALLY_ENOTFOUND if the log lacks it, or with a system error. */
int raftdir_refuse(const char *dir, const struct failed_command *f, bool is_dry,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* In every snapshot descriptor, replace the len bytes at offset at with to if
 * they equal from. */
int raftdir_patch_snapshots(const char *dir, size_t at, const uint8_t *from,
    const uint8_t *to, size_t len, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
