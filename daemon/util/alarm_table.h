/* SPDX-License-Identifier: Apache-2.0
 *
 * Every kind of alarm: X(id, public name, next step for the operator). An alarm
 * on any member makes the verdict `degraded`, unless its row ends with another
 * .impact (alarm.h). tallyd(8) documents them.
 */
/* clang-format off */
X(DISK_FULL, "disk_full", "free disk space or delete data")
X(STORE_FULL, "store_full", "delete data or raise max_store_bytes")
X(DISK_STALLED, "disk_stalled", "check the disk and the kernel log; the node resumes when the disk does", .impact = ALARM_STOPS_NODE)
X(NO_LEADER, "no_leader", "start or reconnect a majority of the voters; if their data is permanently lost, see `tally help recover`; after a recovery on another node, this one needs a new data directory and --join", .impact = ALARM_STOPS_NODE)
X(UNREACHABLE, "unreachable", "start the node or fix the network; if it is permanently lost, run `tally member remove`")
X(PEER_UNREACHABLE, "peer_unreachable", "check the firewall and the advertised address")
X(LAGGING, "lagging", "check the node's disk, load and network, or raise max_lag_ms")
X(COPYING, "copying", "wait for the snapshot transfer to finish")
X(TOO_OLD, "too_old", "upgrade tallyd on this node")
X(JOIN_STUCK, "join_stuck", "check the node's log, and that it and the leader can connect to each other")
X(REMOVED, "removed", "stop the node; it can join again with a new data directory and --join")
X(CLONE, "clone", "stop the copy; a new node needs a new data directory and --join")
X(OTHER_CLUSTER, "other_cluster", "stop the cluster that is obsolete, or run `tally member remove` there")
X(OTHER_SECRET, "other_secret", "compare the secret on all members; copy DATA_DIR/secret from the majority to the node that differs, and restart it")
X(SUPERSEDED, "superseded", "back up what was written to this node, then start it with a new data directory to join the older cluster")
X(CLOCK_SKEW, "clock_skew", "synchronize the clocks with NTP")
X(DIVERGED, "diverged", "check the node's log and hardware")
X(LOST_WRITES, "lost_writes", "put back the current disks of the other nodes and restart all; or, to continue from the stopped node, back up the cluster, stop all nodes and run `tally recover` there; or, to give up its writes, start it with an empty data directory and --join")
X(HASH_MISMATCH, "hash_mismatch", "check the logs of all nodes")
X(CORRUPT, "corrupt", "a node of a cluster repairs itself once it reaches healthy members; overwrite or delete a key that no node has intact; for any other defect that remains, stop tallyd and run `tally recover -D DIR`")
X(STORE_DELETED, "store_deleted", "do not stop tallyd, which holds the only copy; free disk space, or take a backup or copy the data to another disk")
X(REPAIRED, "repaired", "check the node's disk; then remove the named directory from its data directory to clear this alarm")
X(CHUNK_MISSING, "chunk_missing", "wait while the node fetches them; if the number does not fall, check its log and its free space", .impact = ALARM_DEGRADES_VOTER)
X(CHUNK_LOST, "chunk_lost", "start any member that is down, or upload again or delete the blobs that `tally blob lost` lists")
X(BLOB_DIR, "blob_dir", "mount this node's volume for blobs; if it is permanently lost and no member can refill it, remove the file blobs-claim from the data directory")
X(BUCKET, "bucket", "restore access to blobs.s3, and give every node the same blobs.key_file; keys and cached blobs remain available")
X(BUCKET_SHARED, "bucket_shared", "stop the copy; once its blobs are not needed, delete the objects below CLUSTER_ID/positions/ in blobs.s3")
X(ARCHIVE, "archive", "repair the archive's destination before archive.spool_bytes is exhausted; see `tally archive status`")
X(DRAINING, "draining", "finish the maintenance, then restart the node or run `tally undrain` on it")
X(COMPACTING, "compacting", "wait for the compaction to finish", .impact = ALARM_HARMLESS)
X(SECRET_ROTATION, "secret_rotation", "start or remove the member, or run `tally rotate-secret --emergency`")
X(BACKUP_CORRUPT, "backup_corrupt", "take a new backup, then run `tally backup delete` on the corrupt one")
X(BACKUP_FAILED, "backup_failed", "fix the cause; the scheduled backup is retried every minute")
/* clang-format on */
