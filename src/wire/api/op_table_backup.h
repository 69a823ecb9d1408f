/* SPDX-License-Identifier: Apache-2.0
 *
 * The rows of op_table.h for backups, restores and the archive. Only that file
 * includes this one. */
// clang-format off

#undef SECTION
#define SECTION "Backups"

/* For the operations that neither reveal nor destroy what a backup holds. */
#define BACKUP_USERS (OP_BACKUP_GROUP | OP_BACKUP_KEY)

#define BACKUP_ARG \
    ARG(id, TEXT, ARG_OPERAND, "a backup ID, a label, or latest")

OP(backup_new,
    ARG(label, TEXT, ARG_POSITIONAL | ARG_EMPTY_OK, "a description of the backup", .max = 256)
    ARG(incremental, BOOL, 0, "store only the changes since the last backup")
    ARG(tenant, TENANT, 0, "back up only this tenant and its API keys")
    ARG(async, BOOL, 0, "return the ID without waiting for completion"),
    .routes = {V1 "backups", "/admin/snapshot"}, .methods = OP_POST,
    .role = OP_ADMIN, .barrier = OP_BARRIER_ALL, .flags = BACKUP_USERS,
    .cli = "backup create", .ctl = "backups/new",
    .help = "create and verify a backup",
    .details = "The backup includes every acknowledged write, unless consistency is local. "
        "A node runs one backup at a time for administrators, and one for other clients. "
        "An incremental backup becomes a full one if it has no usable parent.",
    .result = "MANIFEST or {id}; the latter with async, and status 202")

OP(backup_list,
    ARG(only, TEXT, 0, "list only the newest backup with this ID or label, if any; "
        "with an ID, latest is not determined", .min = 1, .max = 255),
    .routes = {V1 "backups"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_NO_PREFIX | OP_ANY_TENANT | BACKUP_USERS,
    .cli = "backup list",
    .help = "list backups, oldest first",
    .details = "Covers all reachable members and the S3 location. "
        "An API key needs the admin role or backups. "
        "latest is this cluster's newest complete backup of all tenants; "
        "latest_error says why it cannot be determined.",
    .result = "{backups: [{MANIFEST..., location} or {PROGRESS..., "
        "location}], cluster_id, unreachable?: [string], latest?: string, "
        "latest_error?: string, warning?: string}")

OP_NO_ARGS(backup_survey,
    .routes = {V1 "admin/restorable"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = BACKUP_USERS, .slow = true, .cli = "backup status",
    .help = "show what could be restored now, and from where",
    .details = "Checks that every needed object exists in the locations of all members. "
        "See \"Restorable states\".",
    .result = "{cluster_id, restorable: boolean, damaged: boolean, "
        "locations: [LOCATION], newest: [NEWEST]}")

OP(backup_show,
    BACKUP_ARG,
    .routes = {V1 "backups/{id}", V1 "backups/{id}/manifest.json"},
    .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT | BACKUP_USERS, .cli = "backup show",
    .help = "show the manifest of a backup",
    .result = "MANIFEST")

OP(backup_status,
    BACKUP_ARG,
    .routes = {V1 "backups/{id}/status"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT | BACKUP_USERS,
    .help = "show the progress of a backup",
    .result = "PROGRESS")

OP(backup_verify,
    BACKUP_ARG,
    .routes = {V1 "backups/{id}/verify"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = BACKUP_USERS, .slow = true, .cli = "backup verify",
    .help = "verify every byte of a backup",
    .details = "Fails with TALLY_ECORRUPT, names the corrupt object and marks every backup that needs it.",
    .result = "{ok, id, revision, parts: integer, entries, bytes, size, "
        "data_hash, sha256: string, warning?: string}")

OP(backup_verify_status,
    BACKUP_ARG,
    .routes = {V1 "backups/{id}/verification"}, .methods = OP_GET,
    .role = OP_ADMIN, .flags = BACKUP_USERS,
    .help = "show the progress of a verification on this node",
    .result = PROGRESS_RESULT)

OP(backup_data,
    BACKUP_ARG,
    .routes = {V1 "backups/{id}/data"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_RANGE | OP_IF_RANGE | OP_BACKUP_KEY,
    .is_download = true,
    .help = "download a backup",
    .details = "The ETag is the backup's ID. "
        "To resume the download of latest or of a label, send it in If-Range. "
        "X-Tally-Warning names a newer backup that was passed over. "
        "Only an administrator can download a backup that is not encrypted.",
    .result = "application/x-tar; a self-contained tar file, also for an incremental backup")

OP(backup_diff,
    ARG(old, TEXT, ARG_OPERAND, "a backup's ID or label, or latest",
        .max = 256)
    ARG(new, TEXT, ARG_OPERAND, "the backup to compare it with", .max = 256)
    ARG(blobs, BOOL, 0, "compare the blobs instead of the keys")
    ARG(after, PATH, ARG_EMPTY_OK, "the last path of the previous page")
    ARG(limit, U64, 0, "page size (default 1000, capped at 10000)"),
    .routes = {V1 "admin/diff"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_TENANT | OP_BACKUP_GROUP, .slow = true, .cli = "backup diff",
    .help = "list a tenant's entries that differ between two backups",
    .details = "Compares the type, contents, mode, owner, expiry and extended attributes.",
    .result = "{old: string, new: string, changes: [{space, path, change: "
        "added|deleted|modified, kind}], more}")

OP(backup_delete,
    ARG(id, TEXT, ARG_OPERAND, "a backup ID or a label"),
    .routes = {V1 "backups/{id}"}, .methods = OP_DELETE, .role = OP_ADMIN,
    .cli = "backup delete",
    .help = "delete a backup",
    .details = "Other backups remain complete. The space is freed shortly afterwards.",
    .result = "{deleted: boolean, id, warning?: string}")

OP(restore,
    ARG(from, TEXT, ARG_POSITIONAL,
        "a point in time, or an absolute path or s3:// URL that the daemon can read", .group = 1,
        .aliases = "point", .placeholder = "POINT")
    ARG(path, BYTES, ARG_POSITIONAL,
        "restore only this entry and everything below it", .min = 1, .max = TALLY_PATH_MAX + 1, .group = 3)
    ARG(upload, TEXT, 0, "the name of a completed upload", .group = 1)
    ARG(warning, TEXT, ARG_EMPTY_OK, "a warning about the upload, to add to the result",
        .max = 1024)
    ARG(time, TEXT, 0, "a time (UTC by default), or a relative time", .group = 2)
    ARG(revision, U64, 0, "a revision", .group = 2)
    ARG(tenant, TENANT, 0, "restore only this tenant")
    ARG(prefix, BYTES, 0, "the same as path", .min = 1,
        .max = TALLY_PATH_MAX + 1, .group = 3)
    ARG(saved, TEXT, 0,
        "a backup of the current data, in case the history cannot retain what is overwritten", .max = 256)
    ARG(allow_plaintext, BOOL, 0,
        "accept an unencrypted path, URL or upload although the cluster has a backup key")
    ARG(skip_conflicts, BOOL, 0,
        "leave entries that have a conflict, such as locked ones, and paths that the history does not cover")
    ARG(force, BOOL, 0, "restore into a tenant although the source has a different one of that name")
    ARG(dry_run, BOOL, 0, "only list what would change")
    ARG(yes, BOOL, 0, "confirm that current data is to be replaced"),
    .routes = {V1 "restore"}, .methods = OP_POST, .role = OP_ADMIN,
    .barrier = OP_BARRIER_LOCKS,
    .flags = OP_TENANT | OP_NO_PREFIX | OP_SPACE | OP_ALL_SPACES,
    .slow = true, .may_lack_tenant = true, .ctl = "ctl/restore",
    .help = "restore keys and blobs into the running cluster",
    .details = "Makes all changes visible under one revision, which the command in undo reverts. "
        "A point outside the history comes from a backup or the archive. "
        "Without tenant, path or X-Tally-Tenant, it restores every tenant that the source covers. "
        "Missing tenants are created with their limits. "
        "Otherwise API keys, limits, events and the cache are not changed. "
        "Lost chunks of the blobs in the scope are repaired; "
        "lost_chunks counts those that remain lost. "
        "If any does, the rest is restored and the request fails with TALLY_ECORRUPT, "
        "unless it is a dry run. "
        "api_keys lists the valid API keys of the tenants in the scope. "
        "There is a warning only if something needs attention.",
    .result = "{source, source_revision, cluster_id, time: string, age_s, "
        "scope: string, entries, repaired_chunks, lost_chunks, warning?: string, "
        "api_keys: [{id, tenant, role, name}], "
        "api_keys_not_restored, topics_not_restored?: integer, "
        "tenants_created?: integer, "
        UNDO_RESULT "}; only a dry run has changes and refusal")

OP_NO_ARGS(restore_status,
    .routes = {V1 "restore"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT | OP_NO_PREFIX,
    .may_lack_tenant = true,
    .help = "show the progress of a restore on this node",
    .result = PROGRESS_RESULT)

OP(restore_upload,
    ARG(upload, TEXT, ARG_REQUIRED, "a name that the client chooses",
        .max = 64)
    ARG(offset, U64, 0, "the position of the data in the file")
    ARG(data, BYTES, ARG_BODY | ARG_SECRET, "a piece of a backup's data file", .max = 1 << 20),
    .routes = {V1 "restore/upload"}, .methods = OP_POST, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT | OP_NO_PREFIX | OP_RAW_BODY | OP_OWN_BUCKET,
    .may_lack_tenant = true,
    .help = "upload a backup for one restore",
    .details = "Send the pieces in order, and all requests to one node. "
        "The node retains one upload, until it is used or ten minutes have passed.",
    .result = "{status}")

OP(backup_drill,
    ARG(id, TEXT, ARG_POSITIONAL,
        "a backup ID or label (default: the latest backup, and then the archive)")
    ARG(wait, BOOL, 0, "respond when the drill has finished (default true)"),
    .routes = {V1 "admin/drill"}, .methods = OP_POST, .role = OP_ADMIN,
    .flags = OP_BACKUP_GROUP, .slow = true, .cli = "backup drill",
    .ctl = "ctl/drill",
    .help = "restore a backup into a scratch directory and verify the result",
    .result = "{state: idle|running|done|failed, id, done, total, message, "
        "archive_revision?, warning?: string}")

OP_NO_ARGS(backup_drill_status,
    .routes = {V1 "admin/drill"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = BACKUP_USERS,
    .help = "show the progress of the current or last drill",
    .result = "{state: idle|running|done|failed, id, done, total, message, "
        "archive_revision?, warning?: string}")

OP_NO_ARGS(backup_accept,
    .routes = {V1 "admin/accept-backup-loss"}, .methods = OP_POST,
    .role = OP_ADMIN, .cli = "backup accept",
    .ctl = "ctl/accept-backup-loss",
    .help = "accept a rollback, or the loss of a backup or its volume",
    .details = "This node forgets the volume that is not mounted and the backup that has disappeared, "
        "and uses its locations as they are now. "
        "This also ends the alarm rolled_back. "
        "Nothing is deleted.",
    .result = "{status, message}")

OP(archive_ranges,
    ARG(verify, BOOL, 0, "also read every object; "
        "a corrupt one fails the request and raises the alarm archive_hole"),
    .routes = {V1 "archive/ranges"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT | BACKUP_USERS, .slow = true,
    .help = "list the times and revisions that can be restored",
    .details = "Covers this cluster's timeline, oldest first. There is a gap between consecutive ranges.",
    .result = "{ranges: [{from: string, to: string, first_revision, "
        "last_revision}], more}")

OP_NO_ARGS(archive_status,
    .routes = {V1 "archive"}, .methods = OP_GET, .role = OP_ADMIN,
    .flags = OP_ANY_TENANT | BACKUP_USERS,
    .help = "show how far the continuous archive has progressed",
    .details = "The state is disabled, starting (the latest revision is not yet known to be restorable), ok or failing. "
        "lag_ms is how long the oldest unarchived revision has waited. "
        "Every change up to the time covered is archived.",
    .result = "{state, location?, timeline?, encrypted?, revision?, "
        "archived_revision?, lag_ms?, spool_bytes?, covered?: string, "
        "base_revision?, base_time?: string, hole?: string, error?}; "
        "only state if there is no archive")
