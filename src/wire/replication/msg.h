/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of peer requests and responses other than Raft's
 * (doc/dev/FORMAT.md).
 *
 * Fields are little-endian and each body starts with a version. Decoders ignore
 * trailing bytes in status and join messages, which newer versions may extend,
 * and reject them elsewhere.
 */
#ifndef TALLY_WIRE_REPLICATION_MSG_H
#define TALLY_WIRE_REPLICATION_MSG_H

#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"
#include "wire/replication/cmd.h"
#include "wire/record/lineage.h"

/* Request types, annotated "request -> response". Never renumber. */
enum msg_type {
	MSG_STATUS = 1,         /* msg_status -> msg_status */
	MSG_READ_INDEX = 2,     /* msg_read -> msg_read */
	MSG_TERM = 3,           /* leader's term -> receiver's term */
	MSG_FORWARD = 4,        /* operations -> results */
	MSG_MEMBER = 5,         /* msg_member -> text */
	MSG_JOIN = 6,           /* msg_join -> msg_joined */
	MSG_SNAPSHOT_OPEN = 7,  /* msg_snapshot -> msg_snapshot */
	MSG_SNAPSHOT_READ = 8,  /* msg_range -> bytes */
	MSG_SNAPSHOT_CLOSE = 9, /* msg_range (handle only) -> nothing */
	MSG_BLOB_PUT = 10,      /* msg_chunks (one, with data) -> nothing */
	MSG_BLOB_GET = 11,      /* msg_chunks (one) -> its data */
	MSG_BLOB_HAVE = 12,  /* msg_chunks -> u32 index of each missing one */
	MSG_COMPACT = 13,    /* nothing -> u64 bytes before, u64 bytes after */
	MSG_BACKUP = 14,     /* see backup/remote.h */
	MSG_SECRET = 20,     /* see daemon/conf/keyring.h: state -> stamp */
	MSG_BLOB_IDLE = 21,  /* u64 revision -> nothing, or TALLY_EBUSY */
	MSG_BLOB_PATCH = 22, /* msg_chunks (result, base; patch) -> nothing */
	MSG_DISCOVER = 32,   /* nothing -> msg_discover */
	MSG_INVITE = 33,     /* msg_joined -> nothing */
	MSG_LINEAGE = 34,    /* msg_lineage -> msg_lineage */
	MSG_DASHBOARD = 35,  /* see daemon/status/relay.h */
	MSG_TREND = 36,      /* likewise */
};

enum {
	MSG_VERSION = 1,
	MSG_NAME_MAX = 63,
	MSG_ALARMS_MAX = 16,
	MSG_ALARM_KIND_MAX = 31,
	MSG_ALARM_TEXT_MAX = 255,
	MSG_ADDRESS_MAX = 255,
	MSG_TEXT_MAX = 511,
	MSG_MEMBERS_MAX = 64,
	MSG_HASHES_MAX = 8,
	MSG_STATE_HASH_LEN = 16,
	MSG_HASH_LEN = 32,
	MSG_CLUSTER_LEN = 16,
	MSG_PROGRAM_MAX = 31,      /* bytes of a program's version */
	MSG_OPS_MAX = 1024,        /* operations of one MSG_FORWARD */
	MSG_OPS_BYTES = 1 << 20,   /* their size, unless there is only one */
	MSG_STATUS_MAX = 32 << 10, /* upper bound on an encoded status */
	MSG_BODY_MAX = 5 << 20,
};

enum msg_role { MSG_ROLE_STANDBY = 0, MSG_ROLE_VOTER = 1, MSG_ROLE_SPARE = 2 };

/* Return "standby", "voter" or "spare". */
const char *msg_role_name(enum msg_role role);
/* Return true for 1 to MSG_NAME_MAX letters, digits, '.', '_' or '-', except
 * for a leading '-' or a number, which would be read as an option or an id. */
bool msg_name_is_valid(const char *name);

/* The state hash after the entry at index was executed. */
struct msg_hash {
	uint64_t index;
	uint8_t hash[MSG_STATE_HASH_LEN];
};

/* A member's address, with the start stamp at which it advertised it. */
struct msg_place {
	uint64_t id;
	uint64_t stamp;
	char address[MSG_ADDRESS_MAX + 1];
};

/* A member's replication progress, as seen by the leader. */
struct msg_lag {
	uint64_t id;
	uint64_t match_index;
	uint32_t lag_ms;
	bool is_reachable;
};

struct msg_alarm {
	char kind[MSG_ALARM_KIND_MAX + 1];
	char message[MSG_ALARM_TEXT_MAX + 1];
};

struct msg_status {
	uint64_t id;
	struct log_position committed; /* an entry to be compared */
	/* In a response: of the sender's store to the requester's entry. */
	enum lineage_relation relation;
	uint64_t term;
	uint64_t leader_id; /* 0 = none known */
	uint64_t commit_index;
	uint64_t last_index;
	uint64_t executed_index;
	uint64_t visible_index;
	uint64_t revision;
	uint32_t format_min; /* oldest log format that it can read */
	uint32_t format_max; /* newest log format that it can write */
	uint32_t format;     /* log format in use by the cluster */
	bool is_ready;       /* serving leader or caught-up follower */
	bool is_diverged;    /* has taken itself out of service */
	bool is_full;        /* its disk; on a leader, also a quorum's */
	bool is_stalled;     /* its disk hangs */
	bool is_draining;    /* it should not become the leader */
	bool is_lagging;     /* by its own measurement */
	bool is_rehashed;    /* has verified its store since a hash mismatch */
	bool is_copying;     /* is fetching a snapshot */
	uint8_t copy_percent;
	bool has_you; /* the recipient is in the sender's configuration */
	enum msg_role your_role;           /* valid if has_you */
	char address[MSG_ADDRESS_MAX + 1]; /* advertised */
	char version[MSG_PROGRAM_MAX + 1]; /* of the program */
	uint32_t nhashes;
	struct msg_hash hashes[MSG_HASHES_MAX]; /* newest last */
	uint32_t nlags; /* 0 unless sent by the leader */
	struct msg_lag lags[MSG_MEMBERS_MAX];
	uint64_t stamp;   /* process start, in ms since the epoch */
	uint32_t nplaces; /* of other members */
	struct msg_place places[MSG_MEMBERS_MAX];
	int64_t clock_ms;         /* sender's clock, in ms since the epoch */
	int64_t cluster_clock_ms; /* the agreed time; 0 = there is none */
	uint64_t uptime_ms;
	char name[MSG_NAME_MAX + 1];
	uint32_t nalarms;
	struct msg_alarm alarms[MSG_ALARMS_MAX];
	/* The sender's last backup: when it was completed, in ns since the
	 * epoch (0 = never), and its size. */
	uint64_t backup_ns, backup_bytes;
	bool is_candidate;     /* a standby that is waiting to become a voter */
	bool has_chunk_counts; /* the next two are current */
	/* Referenced blob chunks that it lacks, and those of them that no
	 * reachable member has. */
	uint64_t chunks_missing, chunks_lost;
	/* Bytes that writes may use on its disk,
	 * after the entry at disk_index. */
	uint64_t disk_allowance, disk_index;
	uint64_t blob_free_bytes; /* see blob_free_bytes */
};

struct msg_read {
	uint64_t term;  /* the sender's term */
	uint64_t index; /* request: visible index; response: read index */
};

enum msg_verb {
	MSG_ADD = 1,    /* as spare */
	MSG_ASSIGN = 2, /* a role */
	MSG_REMOVE = 3,
	MSG_TRANSFER = 4, /* leadership to id, 0 = the best follower */
};

struct msg_member {
	enum msg_verb verb;
	enum msg_role role;
	bool force;
	uint64_t id;
	char address[MSG_ADDRESS_MAX + 1];
	char name[MSG_NAME_MAX + 1]; /* for MSG_ADD; may be empty */
	uint64_t replaces; /* for MSG_ADD: its dead predecessor, or 0 */
	/* For MSG_REMOVE, not encoded: its successor has its blob directory. */
	bool has_heir;
};

/* A new node's request for admission. */
struct msg_join {
	uint64_t id;
	bool was_member; /* its files show that it was the member `replaces` */
	uint32_t format_min, format_max;
	char address[MSG_ADDRESS_MAX + 1]; /* ":PORT" = use the source host */
	char version[MSG_PROGRAM_MAX + 1];
	char name[MSG_NAME_MAX + 1];
	bool is_id_configured;   /* as opposed to random */
	bool is_name_configured; /* as opposed to the default */
	uint64_t replaces; /* its id before it lost its log; 0 = unknown */
	uint64_t uptime_ms;
	uint8_t cluster[MSG_CLUSTER_LEN]; /* required cluster; zeros = any */
	/* The newest entry in its old files that is known to be committed. */
	struct log_position committed;
};

/* A comparison of the receiver's store with a position. */
struct msg_lineage {
	struct log_position position;   /* response: the receiver's own */
	enum lineage_relation relation; /* response only */
};

/* The response of a node that is waiting to form a new cluster. */
struct msg_discover {
	uint64_t instance;  /* random; identifies the process */
	uint64_t list_hash; /* of its join list */
};

struct msg_peer {
	uint64_t id;
	enum msg_role role;
	char address[MSG_ADDRESS_MAX + 1];
};

struct msg_joined {
	uint8_t cluster[MSG_CLUSTER_LEN];
	uint64_t leader_id;
	uint32_t npeers;
	struct msg_peer peers[MSG_MEMBERS_MAX];
	uint64_t index; /* the sender's commit index */
};

struct msg_snapshot {
	uint64_t index; /* request: minimum; response: actual */
	uint64_t id;    /* snapshot handle; in a request, the one to resume */
	uint64_t size;
	bool is_verified; /* by the source; in a request, it must be */
};

struct msg_range {
	uint64_t id;
	uint64_t offset;
	uint32_t len;
};

/* Chunks of blobs, by their hashes. */
struct msg_chunks {
	uint32_t n;
	const uint8_t *hashes; /* n of MSG_HASH_LEN bytes */
	struct tally_bytes data;
};

/* Encoders append to out and record failure in out->err. Decoders return 0,
 * TALLY_EVERSION or TALLY_ECORRUPT, and write *out only on success. Decoded
 * strings are printable ASCII. */
void msg_status_encode(const struct msg_status *m, struct tally_buf *out);
int msg_status_decode(struct tally_bytes in, struct msg_status *out);
void msg_read_encode(const struct msg_read *m, struct tally_buf *out);
int msg_read_decode(struct tally_bytes in, struct msg_read *out);
void msg_term_encode(uint64_t term, struct tally_buf *out);
int msg_term_decode(struct tally_bytes in, uint64_t *out_term);
void msg_member_encode(const struct msg_member *m, struct tally_buf *out);
int msg_member_decode(struct tally_bytes in, struct msg_member *out);
void msg_join_encode(const struct msg_join *m, struct tally_buf *out);
int msg_join_decode(struct tally_bytes in, struct msg_join *out);
void msg_joined_encode(const struct msg_joined *m, struct tally_buf *out);
int msg_joined_decode(struct tally_bytes in, struct msg_joined *out);
void msg_discover_encode(const struct msg_discover *m, struct tally_buf *out);
int msg_discover_decode(struct tally_bytes in, struct msg_discover *out);
void msg_lineage_encode(const struct msg_lineage *m, struct tally_buf *out);
int msg_lineage_decode(struct tally_bytes in, struct msg_lineage *out);
void msg_snapshot_encode(const struct msg_snapshot *m, struct tally_buf *out);
int msg_snapshot_decode(struct tally_bytes in, struct msg_snapshot *out);
void msg_range_encode(const struct msg_range *m, struct tally_buf *out);
int msg_range_decode(struct tally_bytes in, struct msg_range *out);
void msg_chunks_encode(const struct msg_chunks *m, struct tally_buf *out);
int msg_chunks_decode(struct tally_bytes in, struct msg_chunks *out);
/* Copy a text response, replacing unprintable bytes with '?'. */
void msg_text(struct tally_bytes in, char out[MSG_TEXT_MAX + 1]);

/* MSG_FORWARD and its response are lists. msg_list_end fills in the count;
 * begin is out->len before msg_list_begin. msg_list_decode returns a reader
 * positioned at the first element. */
void msg_list_begin(struct tally_buf *out);
void msg_list_end(struct tally_buf *out, size_t begin, uint32_t count);
int msg_list_decode(
    struct tally_bytes in, uint32_t *out_count, struct tally_reader *out);

/* A forwarded operation. Decoding validates it as a log command; op then points
 * into the input. */
struct msg_op {
	bool grows;
	struct tally_bytes op;
	bool is_awaited; /* the sender needs the commit index at once */
};
void msg_op_encode(const struct msg_op *m, struct tally_buf *out);
int msg_op_decode(struct tally_reader *in, struct msg_op *out);
/* Encode one outcome: 0 and a result, or an error. TALLY_ENOQUORUM means that
 * the operation was not executed and can be retried. */
void msg_done_encode(
    int err, const struct cmd_result *result, struct tally_buf *out);
/* Decode one outcome into an initialized result. May return TALLY_ENOMEM. */
int msg_done_decode(
    struct tally_reader *in, int *out_err, struct cmd_result *result);
/* The result fields that cmd_result_encode omits. They follow the list, once
 * per element, and decode as 0 if absent. */
void msg_when_encode(const struct cmd_result *result, struct tally_buf *out);
void msg_when_decode(struct tally_reader *in, struct cmd_result *result);

/* How long the leader spent on an operation. These follow the fields above,
 * once per element. Decoding returns false if they are absent. */
struct msg_stages {
	uint32_t replicate_us, wait_us, apply_us; /* of its last entry */
	uint32_t cost_us; /* of the operation alone; see struct proposal */
};
void msg_stages_encode(const struct msg_stages *m, struct tally_buf *out);
bool msg_stages_decode(struct tally_reader *in, struct msg_stages *out);

#endif
