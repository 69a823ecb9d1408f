/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of replicated commands and their results; see doc/dev/FORMAT.md.
 *
 * A log entry holds a batch of commands, which the state machine executes in
 * order. It also carries everything else that they depend on: the time, the
 * caller's identity and the configured limits. */
#ifndef TALLY_WIRE_REPLICATION_CMD_H
#define TALLY_WIRE_REPLICATION_CMD_H

#include "base/buf.h"
#include "base/bytes.h"
#include "wire/attr.h"
#include "wire/replication/cmd_payload.h"
#include "wire/quota.h"

enum {
	CMD_VERSION = 14,                 /* the oldest supported log format */
	CMD_VERSION_NEWEST = CMD_VERSION, /* use cmd_version_max */
	CMD_RESULT_VERSION = 1,
	CMD_ENTRY_MAGIC = 0x31454c54, /* "TLE1" */
	CMD_ENTRY_HEAD_LEN = 40,
	CMD_BUDGET_MIN = 16, /* without retains */
	CMD_BUDGET_LEN = 24,
	CMD_OP_HEAD_LEN = 16,
	CMD_ENTRY_SOFT_MAX = 256 << 10, /* batching stops at this size */
	CMD_ENTRY_MAX = 2 << 20,
	CMD_ENTRY_OPS_MAX = 4096,
	CMD_RESULT_DATA_MAX = 4 << 20,
	CMD_IDEM_MAX = 128,   /* bytes in an idempotency key */
	CMD_TXN_MAX = 128,    /* commands in each list of a transaction */
	CMD_OLD_INLINE = 64,  /* a longer expected value is sent as a hash */
	CMD_HASH_LEN = 32,    /* BLAKE2b-256 */
	CMD_GROUPS_MAX = 256, /* supplementary groups of a caller */
	CMD_CHUNK_LEN = 36,   /* an item of CMD_CHUNKS: hash and le32 length */
	CMD_NOBODY = 65534,   /* user and group of TCP clients */
};

/* Properties of a command type, declared in cmd_table.h. */
enum cmd_trait {
	/* Which of the shared members of struct cmd it has. */
	CMD_T_PATH = 1 << 0,     /* key, at and preconditions, of one entry */
	CMD_T_SCOPE = 1 << 1,    /* key alone, for everything at or below it */
	CMD_T_ATTRS = 1 << 2,    /* attributes, and the configuration */
	CMD_T_CONTENTS = 1 << 3, /* value and new_ino */
	CMD_T_TARGET = 1 << 4,   /* its payload is a struct cmd_target */

	CMD_T_EMPTY_PATH = 1 << 5, /* with CMD_T_PATH: key may be empty */
	CMD_T_IN_TXN = 1 << 6,     /* allowed in a transaction */
	CMD_T_BLOBS = 1 << 7,      /* allowed in the blob namespace */
	CMD_T_GROWS = 1 << 8,      /* may need space; see cmd_grows */
	CMD_T_NO_TENANT = 1 << 9,  /* applies to all tenants */

	/* What it does to the entry, for permission checks. */
	CMD_T_READS = 1 << 10,
	CMD_T_WRITES = 1 << 11,
	CMD_T_CREATES = 1 << 12,
	CMD_T_REMOVES = 1 << 13,

	/* Common combinations. */
	CMD_T_VALUE = CMD_T_PATH | CMD_T_ATTRS | CMD_T_IN_TXN | CMD_T_GROWS |
		      CMD_T_WRITES | CMD_T_CREATES,
	CMD_T_ENTRY = CMD_T_PATH | CMD_T_IN_TXN | CMD_T_BLOBS,
	CMD_T_NEW_ENTRY =
	    CMD_T_ENTRY | CMD_T_ATTRS | CMD_T_GROWS | CMD_T_CREATES,
	CMD_T_NEW_NAME = CMD_T_ENTRY | CMD_T_ATTRS | CMD_T_GROWS | CMD_T_TARGET,
};

enum cmd_type {
#define X(type, number, name, function, traits) type = (number),
#include "wire/replication/cmd_table.h"
#undef X
};

/* The preconditions that a command sets for its entry. */
enum cmd_flags {
	CMD_F_CREATE_ONLY = 1 << 0,  /* TALLY_EEXIST if the entry exists */
	CMD_F_MUST_EXIST = 1 << 1,   /* TALLY_ENOTFOUND if it does not */
	CMD_F_OLD_VALUE = 1 << 2,    /* old must equal the value */
	CMD_F_OLD_HASH = 1 << 3,     /* old must equal the value's hash */
	CMD_F_OLD_REVISION = 1 << 4, /* revision must match */
	CMD_F_OLD_VERSION = 1 << 5,  /* version must match */
	CMD_F_IF_MATCH = 1 << 6,     /* as OLD_REVISION, but TALLY_EPRECOND */
	/* old may lack the final newline of the stored value. CMD_SET then
	 * keeps that newline. */
	CMD_F_IGNORE_NEWLINE = 1 << 7,
	/* TALLY_EPRECOND if the entry exists with another mode or uid. */
	CMD_F_SAME_MODE = 1 << 8,
	CMD_F_ALL = (1 << 9) - 1,
};

enum cmd_caller_flags {
	/* Cannot manage devices or produce set-ID files of other owners. */
	CMD_CALLER_UNPRIVILEGED = 1 << 0,
	/* Subject to file modes. */
	CMD_CALLER_CHECK_MODES = 1 << 1,
	/* Missing parent directories are stored with the new entry's owner. */
	CMD_CALLER_OWNS_PARENTS = 1 << 2,
	/* Regarded as the owner of directories that have no record. */
	CMD_CALLER_OWNS_STORE = 1 << 3,
	/* An API key, which is no user of the hosts that mount the store. Even
	 * if it may set owners, it cannot produce devices, or set-ID files of
	 * an owner other than CMD_NOBODY. */
	CMD_CALLER_FOREIGN = 1 << 4,
	/* May connect to the socket of the node that received the request, and
	 * so may create entries in a TALLY_ATTR_COMMON directory. */
	CMD_CALLER_SHARES_TOP = 1 << 5,
	/* Names its target by inode number alone, as for an open file. Modes
	 * that the caller could change anyway do not restrict it. */
	CMD_CALLER_HAS_OPEN = 1 << 6,
	/* An API key with an owner, which never produces an entry of another
	 * user, not even by a revert. */
	CMD_CALLER_KEY_OWNER = 1 << 7,
	CMD_CALLER_ALL = (1 << 8) - 1,
};

/* The user on whose behalf a command runs. All zero is root. */
struct cmd_caller {
	uint32_t flags;
	uint32_t uid;
	uint32_t gid;
	/* The mode of the missing parents of a new entry, which then inherits
	 * the group of a set-group-ID directory. With 0 the mode is 0755, and
	 * only CMD_CALLER_OWNS_PARENTS inherits. */
	uint32_t parent_mode;
	struct tally_bytes groups; /* supplementary groups, le32 each */
	struct tally_bytes prefix; /* of the API key; empty = any path */
	struct tally_bytes key_id; /* of the API key, which must be valid */
	/* Of the alias that was presented, and the revision that created it. */
	struct tally_bytes alias_id;
	uint64_t alias_revision;
	/* Of the API key, if the command changes an internal tenant for it. */
	struct tally_bytes tenant;
	/* The author for the history, if node is set;
	 * at most 255 bytes each. */
	uint32_t author_uid;     /* unlike uid, never an unverified claim */
	struct tally_bytes name; /* of the user or API key */
	struct tally_bytes node; /* as in struct history_author */
};

/* Return true if gid is the primary or a supplementary group of caller. */
bool cmd_caller_in_group(const struct cmd_caller *caller, uint32_t gid);

/* The locks that must still be held when the command is applied. */
struct cmd_fence {
	uint64_t session; /* 0 = none */
	uint64_t ino;     /* the locked file; 0 = check the session only */
	uint64_t number;  /* fencing number of the grant; 0 = any grant */
	uint64_t job;     /* a further session that must be alive; 0 = none */
	/* How many fenced writes the client had given up on when it sent the
	 * command; see lock_session.abandoned. */
	uint64_t abandoned;
};

/* A command. After decoding, its byte strings point into the encoded input.
 *
 * The members before the union mean the same for every command that has them,
 * which its traits determine. The others are zero after decoding, so any code
 * may read them. Of the union, only the member for the command's type may be
 * read: check the type first.
 *
 * Commands in a transaction take their tenant, namespace, caller and fence from
 * the transaction. */
struct cmd {
	enum cmd_type type;
	uint8_t space; /* enum tally_space */
	struct tally_bytes tenant;
	struct tally_bytes idem; /* idempotency key */
	struct cmd_caller caller;
	struct cmd_fence fence;
	/* The query_chunk_epoch in which the proposer has found the blob chunks
	 * that the command needs, or 0. Any other gives TALLY_EAGAIN. */
	uint64_t chunk_epoch;

	/* CMD_T_PATH: the entry. CMD_T_SCOPE has only the key. */
	struct tally_bytes key; /* a path */
	uint64_t at; /* inode that key is relative to; 0 = the root */

	/* CMD_T_PATH: what the entry is expected to be. A wrong inode number
	 * gives TALLY_ESTALE, and 0 matches any. */
	uint32_t flags; /* enum cmd_flags */
	uint64_t ino;
	uint64_t parent; /* inode number of its directory */
	uint64_t revision;
	uint64_t version;
	struct tally_bytes old; /* its value, or the hash of that */

	/* CMD_T_ATTRS: for the entries that the command creates, and for those
	 * attributes of an existing one that it sets. */
	uint32_t uid;
	uint32_t gid;
	uint32_t mode;
	uint64_t ttl_ms; /* from the log entry's time; 0 = default_ttl_ms */

	/* CMD_T_ATTRS: the configuration of the proposing node. An idempotent
	 * retry may differ in these. */
	uint64_t default_ttl_ms; /* 0 = never expires */
	uint64_t max_size;       /* largest value allowed */

	/* CMD_T_CONTENTS */
	struct tally_bytes value; /* the bytes to write to the entry */
	uint64_t new_ino; /* from tally_ino_from_seed; 0 = allocate one */

	union {
		/* First, since an initializer clears only the first member. */
		uint8_t payload[CMD_PAYLOAD_SIZE];
		struct cmd_set set;
		struct cmd_unlink unlink; /* CMD_DELETE */
		struct cmd_bump bump;
		struct cmd_write_at write_at;
		struct cmd_truncate truncate;
		struct cmd_mkdir mkdir;
		struct cmd_mknod mknod;
		struct cmd_target to; /* CMD_RENAME, CMD_LINK */
		struct cmd_setattr setattr;
		struct cmd_xattr xattr; /* CMD_SETXATTR */
		struct cmd_compare compare;
		struct cmd_transaction txn;
		struct cmd_publish publish;
		struct cmd_chunks chunks;
		struct cmd_expire expire;
		struct cmd_session session; /* CMD_SESSION_* */
		struct cmd_lock lock;       /* CMD_LOCK*, CMD_UNLOCK */
		struct cmd_limits limits;   /* CMD_LIMITS, CMD_TENANT_CREATE */
		struct cmd_slots slots;
		struct cmd_clear clear;
		struct cmd_tenant_delete tenant_delete;
		struct cmd_history_limits history_limits;
		struct cmd_history_trim history_trim;
		struct cmd_history_gap history_gap;
		struct cmd_undo undo; /* reverts, restores and CMD_TREE_* */
		struct cmd_rollout_report rollout_report;
		struct cmd_rollout_control rollout_control;
		struct cmd_heads heads;
		struct cmd_voters voters;
		struct cmd_format format;
	};
};

/* Return the lower-case name of a command type. */
const char *cmd_name(enum cmd_type type);
/* Return true if the type has any of the given enum cmd_trait bits. */
bool cmd_has(enum cmd_type type, unsigned traits);
/* Return true if c may need space, and so must be refused when the store is
 * full. A transaction is classified by its contents. */
bool cmd_grows(const struct cmd *c);

/* Return true if a path of c is relative to an inode. */
bool cmd_is_relative(const struct cmd *c);
/* Return the total length of those byte strings of c that can be large: values
 * and lists, but not paths and names. */
size_t cmd_data_len(const struct cmd *c);
/* Return the shared members of c as a command of another type, whose payload is
 * zero. */
struct cmd cmd_as(const struct cmd *c, enum cmd_type type);

/* Append c to out, without the members that its type does not have. Failures
 * are recorded in out->err. */
void cmd_encode(const struct cmd *c, struct tally_buf *out);
/* Consume one command from r. Returns 0, TALLY_ECORRUPT, or TALLY_EVERSION for
 * an unknown type, or a flag or field that this type does not have. */
int cmd_decode(struct tally_reader *r, struct cmd *out);

/* What a command does to a node, in bytes; see fsm/effect.h. */
struct cmd_effect {
	uint64_t writes; /* records and results, held until the commit */
	uint64_t grows;  /* counted against max_store_bytes */
};

/* The bounds within which the commands of an entry are executed. */
struct cmd_budget {
	uint64_t writes;
	uint64_t max_store_bytes;
	/* Bytes of history records that one revision may add, or 0 for any;
	 * further changes omit their contents. It is less than CMD_ENTRY_MAX
	 * only if the disks are full. */
	uint64_t retains;
};

/* A decoded log entry. */
struct cmd_entry {
	uint32_t version;  /* the log format */
	uint64_t origin;   /* ID of the proposing node */
	uint64_t seq;      /* that node's proposal counter */
	int64_t time_ns;   /* earliest possible time, 0 to 2^62 */
	int64_t margin_ms; /* the time may be later by this much */
	uint32_t nops;
	struct tally_reader ops;
	struct cmd_budget budget; /* both UINT64_MAX if the entry has none */
};

/* Return the newest log format that this release supports; see "Upgrades" in
 * doc/dev/design/cluster.md. */
uint32_t cmd_version_max(void);

/* Build a log entry in an empty buffer: call cmd_entry_begin, append encoded
 * commands, then call cmd_entry_end, which pads to a multiple of 8 bytes. */
void cmd_entry_begin(
    struct tally_buf *out, uint64_t origin, uint64_t seq, int64_t time_ns);
/* Replace the format of the entry in out, which is CMD_VERSION by default. */
void cmd_entry_set_version(struct tally_buf *out, uint32_t version);
/* Replace its margin, which is 0 by default. The encoding rounds it up by at
 * most 0.1 %, and limits it to 139 years. */
void cmd_entry_set_margin(struct tally_buf *out, int64_t margin_ms);
void cmd_entry_end(struct tally_buf *out, uint32_t nops);
/* Append a budget to the entry in out, after cmd_entry_end. */
void cmd_entry_put_budget(struct tally_buf *out, const struct cmd_budget *b);
/* Decode the header. Returns 0, TALLY_EVERSION or TALLY_ECORRUPT. */
int cmd_entry_decode(struct tally_bytes in, struct cmd_entry *out);

/* The decoded steps of a CMD_TXN. */
struct cmd_txn {
	uint32_t ncompare;
	uint32_t nthen;
	uint32_t nelse;
	struct tally_reader ops; /* the three lists, in this order */
};

/* Append a transaction header; the caller appends the commands. */
void cmd_txn_begin(
    struct tally_buf *out, uint32_t ncompare, uint32_t nthen, uint32_t nelse);
/* Decode a transaction header. Returns 0 or TALLY_ECORRUPT. */
int cmd_txn_decode(struct tally_bytes in, struct cmd_txn *out);
/* Like cmd_decode, but a type without CMD_T_IN_TXN gives TALLY_ECORRUPT. */
int cmd_txn_next(struct tally_reader *ops, struct cmd *out);
/* Validate a whole transaction. Returns 0, TALLY_EVERSION or TALLY_ECORRUPT. */
int cmd_txn_check(struct tally_bytes in);

/* cmd_result.number with TALLY_ECOMPARE: the values are equal except that this
 * one has an additional final newline. */
enum cmd_newline { CMD_NEWLINE_STORED = 1, CMD_NEWLINE_EXPECTED = 2 };

/* The outcome of a command. */
struct cmd_result {
	int err;           /* 0 or a TALLY_E code */
	uint64_t revision; /* store revision after the command */
	bool changed;
	bool has_attr;
	bool has_number;
	bool succeeded;         /* TXN: compares matched; LOCK: granted */
	struct tally_attr attr; /* for a removal, the last attributes */
	int64_t number;         /* BUMP: new value; EXPIRE: entries removed */
	uint64_t usage;         /* TALLY_EQUOTA: current usage ... */
	uint64_t limit;         /* ... the limit ... */
	enum quota limited;     /* ... and which quota it is */
	/* Owned. GET: the value. TXN: encoded results. LOCK: le64 session and
	 * inode number. If cmd_is_relative: the resolved key, and
	 * with CMD_T_TARGET a NUL and the resolved target. */
	struct tally_buf data;

	/* Not encoded; 0 if unknown. */
	int64_t time_ns;        /* when the command was applied */
	uint64_t was_revision;  /* the entry's previous revision */
	struct cmd_effect need; /* TALLY_EBUSY: of the deferred command */
};

void cmd_result_init(struct cmd_result *r);
void cmd_result_fini(struct cmd_result *r);
/* Append r to out. Failures are recorded in out->err. */
void cmd_result_encode(const struct cmd_result *r, struct tally_buf *out);
/* Consume one result into r, which must be initialized. Returns 0,
 * TALLY_EVERSION, TALLY_ECORRUPT or TALLY_ENOMEM. */
int cmd_result_decode(struct tally_reader *in, struct cmd_result *r);

#endif
