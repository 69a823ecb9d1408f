/* SPDX-License-Identifier: Apache-2.0
 *
 * The table of replicated commands:
 *
 *     X(type, number, name, function, traits)
 *
 * Numbers are stored in the log and must never change; some are unassigned. The
 * state machine executes a command by calling fsm_op_<function>. See enum
 * cmd_trait for the traits. To add a command, add a row, write the function,
 * declare its payload in cmd_payload.h and cmd.c, and describe it in
 * doc/dev/FORMAT.md. */
/* clang-format off */
X(CMD_SET, 1, "set", set, CMD_T_VALUE | CMD_T_CONTENTS | CMD_T_BLOBS)
X(CMD_DELETE, 2, "delete", delete, CMD_T_ENTRY | CMD_T_REMOVES)
X(CMD_BUMP, 3, "bump", bump, CMD_T_VALUE | CMD_T_READS)
X(CMD_APPEND, 4, "append", write, CMD_T_VALUE | CMD_T_CONTENTS)
X(CMD_WRITE_AT, 5, "write", write, CMD_T_VALUE | CMD_T_CONTENTS)
X(CMD_TRUNCATE, 6, "truncate", write, CMD_T_VALUE)
X(CMD_MKDIR, 7, "mkdir", mkdir, CMD_T_NEW_ENTRY)
X(CMD_RMDIR, 8, "rmdir", rmdir, CMD_T_ENTRY | CMD_T_REMOVES)
X(CMD_RENAME, 9, "rename", rename, CMD_T_NEW_NAME | CMD_T_REMOVES)
X(CMD_SYMLINK, 10, "symlink", symlink, CMD_T_NEW_ENTRY | CMD_T_CONTENTS)
X(CMD_SETATTR, 11, "setattr", setattr,
    CMD_T_ENTRY | CMD_T_EMPTY_PATH | CMD_T_ATTRS | CMD_T_GROWS)
X(CMD_SETXATTR, 12, "setxattr", setxattr,
    CMD_T_ENTRY | CMD_T_EMPTY_PATH | CMD_T_GROWS | CMD_T_WRITES)
X(CMD_TXN, 13, "txn", txn, CMD_T_BLOBS)
X(CMD_EXPIRE, 14, "expire", expire, CMD_T_NO_TENANT)
X(CMD_LIMITS, 15, "limits", limits, 0)
X(CMD_COMPARE, 16, "compare", compare, CMD_T_PATH | CMD_T_IN_TXN)
X(CMD_GET, 17, "get", get, CMD_T_PATH | CMD_T_IN_TXN | CMD_T_READS)
X(CMD_SESSION_OPEN, 18, "session_open", session, CMD_T_GROWS)
X(CMD_SESSION_RENEW, 19, "session_renew", session, 0)
X(CMD_SESSION_CLOSE, 20, "session_close", session, 0)
X(CMD_SESSION_EXPIRE, 21, "session_expire", session, CMD_T_NO_TENANT)
X(CMD_LOCK, 22, "lock", lock, CMD_T_PATH | CMD_T_EMPTY_PATH | CMD_T_BLOBS |
    CMD_T_ATTRS | CMD_T_GROWS | CMD_T_READS | CMD_T_CREATES)
X(CMD_UNLOCK, 23, "unlock", unlock, CMD_T_PATH | CMD_T_EMPTY_PATH | CMD_T_BLOBS)
X(CMD_PUBLISH, 24, "publish", publish, CMD_T_PATH | CMD_T_ATTRS | CMD_T_CONTENTS |
    CMD_T_GROWS | CMD_T_WRITES | CMD_T_CREATES)
X(CMD_SLOTS, 25, "slots", slots, CMD_T_PATH | CMD_T_ATTRS)
X(CMD_CLEAR, 26, "clear", clear, 0)
X(CMD_MKNOD, 27, "mknod", mknod, CMD_T_NEW_ENTRY)
X(CMD_RESTORE_COMMIT, 30, "restore", restore_commit,
    CMD_T_SCOPE | CMD_T_NO_TENANT | CMD_T_GROWS)
X(CMD_FORMAT, 32, "format", format, CMD_T_NO_TENANT)
X(CMD_CHUNKS, 33, "chunks", chunks, CMD_T_BLOBS | CMD_T_GROWS)
X(CMD_HISTORY_LIMITS, 34, "history_limits", history_limits, CMD_T_NO_TENANT)
X(CMD_HISTORY_TRIM, 35, "history_trim", history_trim, CMD_T_NO_TENANT)
X(CMD_HISTORY_GAP, 36, "history_gap", history_gap, CMD_T_SCOPE)
X(CMD_RESTORE, 37, "restore", undo,
    CMD_T_SCOPE | CMD_T_NO_TENANT | CMD_T_GROWS)
X(CMD_REVERT, 38, "revert", undo,
    CMD_T_SCOPE | CMD_T_NO_TENANT | CMD_T_GROWS)
X(CMD_HEADS, 39, "heads", heads, CMD_T_NO_TENANT)
X(CMD_LINK, 40, "link", link, CMD_T_NEW_NAME)
X(CMD_TENANT_CREATE, 41, "tenant_create", tenant_create,
    CMD_T_NO_TENANT | CMD_T_GROWS)
X(CMD_TENANT_DELETE, 42, "tenant_delete", tenant_delete, CMD_T_NO_TENANT)
X(CMD_TREE_STAGE, 44, "apply_stage", tree_stage,
    CMD_T_SCOPE | CMD_T_BLOBS | CMD_T_GROWS)
X(CMD_TREE_COMMIT, 45, "apply", tree_commit,
    CMD_T_SCOPE | CMD_T_ATTRS | CMD_T_BLOBS | CMD_T_GROWS)
X(CMD_TREE_DISCARD, 46, "apply_discard", tree_discard, CMD_T_BLOBS)
X(CMD_ROLLOUT_REPORT, 48, "rollout_report", rollout_report,
    CMD_T_SCOPE | CMD_T_BLOBS)
X(CMD_ROLLOUT_CONTROL, 49, "rollout_control", rollout_control,
    CMD_T_SCOPE | CMD_T_BLOBS)
X(CMD_VOTERS, 50, "voters", voters, CMD_T_NO_TENANT)
X(CMD_LOCK_REVOKE, 51, "lock_revoke", lock_revoke, CMD_T_PATH | CMD_T_BLOBS)
X(CMD_COLLECT, 52, "collect", collect, CMD_T_NO_TENANT)
/* clang-format on */
