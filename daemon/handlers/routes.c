// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <string.h>

#include "daemon/handlers/blob.h"

#define V1 "/db/api/v1/"

/* Help, authorisation, the 405 answer and doc/API.md follow this table. */
static const struct api_route routes[] = {
    {V1 "get", API_GET, API_READ, API_C_READ, API_FOR_PATH, false, api_get,
	"read a value"},
    {V1 "set", API_POST | API_PUT, API_WRITE, API_C_WRITE, false, false,
	api_set, "write a value"},
    {V1 "fs/stat", API_GET, API_READ, API_C_READ, API_FOR_NAME, false,
	api_fs_stat, "attributes of an entry"},
    {V1 "fs/read", API_GET, API_READ, API_C_READ, API_FOR_PATH, false,
	api_fs_read, "attributes and value"},
    {V1 "fs/trace", API_GET, API_READ, API_C_READ, true, false, api_fs_trace,
	"where an entry has been moved to"},
    {V1 "fs/list", API_GET, API_READ, API_C_LIST, API_FOR_NAME, false,
	api_fs_list, "entries of a directory"},
    {V1 "fs/write", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_fs_write, "write to a file"},
    {V1 "fs/truncate", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_fs_truncate, "set a file's size"},
    {V1 "fs/unlink", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_fs_unlink, "remove a file or link"},
    {V1 "fs/mkdir", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_fs_mkdir, "make a directory"},
    {V1 "fs/mknod", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_fs_mknod, "create a FIFO, socket or device node"},
    {V1 "fs/rmdir", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_fs_rmdir, "remove an empty directory"},
    {V1 "fs/rename", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_fs_rename, "rename a file or directory"},
    {V1 "fs/symlink", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_fs_symlink, "make a symbolic link"},
    {V1 "fs/setattr", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_fs_setattr, "mode, owner, times, size, ttl"},
    {V1 "fs/xattr", API_GET, API_READ, API_C_READ, API_FOR_PATH, false,
	api_fs_xattr_get, "read extended attributes"},
    {V1 "fs/xattr", API_POST | API_PUT, API_WRITE, API_C_WRITE, false, false,
	api_fs_xattr_set, "set an extended attribute"},
    {V1 "fs/xattr", API_DELETE, API_WRITE, API_C_WRITE, false, false,
	api_fs_xattr_delete, "remove an extended attribute"},
    {V1 "fs/lock", API_GET, API_READ, API_C_READ, true, false, api_fs_lock_test,
	"who keeps a lock from being granted"},
    {V1 "fs/lock", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_fs_lock_set, "lock a file or a range of it"},
    {V1 "fs/lock", API_DELETE, API_WRITE, API_C_WRITE, false, false,
	api_fs_lock_unset, "unlock, or wait no longer"},
    {V1 "lock", API_GET, API_READ, API_C_READ, true, false, api_lock_show,
	"who holds a lock and who waits for it"},
    {V1 "lock/wait", API_GET, API_READ, API_C_WATCH, true, false, api_lock_wait,
	"wait until a lock is granted"},
    {V1 "lock/open", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_lock_open, "begin a session for locks"},
    {V1 "lock/acquire", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_lock_acquire, "lock a name"},
    {V1 "lock/renew", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_lock_renew, "renew the lease of a session"},
    {V1 "lock/release", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_lock_release, "unlock a name, or end a session"},
    {V1 "delete", API_POST | API_DELETE, API_WRITE, API_C_WRITE, false, false,
	api_delete, "delete a value"},
    {V1 "setnx", API_POST | API_PUT, API_WRITE, API_C_WRITE, false, false,
	api_setnx, "write a value if there is none"},
    {V1 "cas", API_POST, API_WRITE, API_C_WRITE, false, false, api_cas,
	"compare and swap"},
    {V1 "cad", API_POST, API_WRITE, API_C_WRITE, false, false, api_cad,
	"compare and delete"},
    {V1 "bump", API_POST, API_WRITE, API_C_WRITE, false, false, api_bump,
	"add to a number"},
    {V1 "txn", API_POST, API_WRITE, API_C_WRITE, false, false, api_txn,
	"guarded transaction"},
    {"/v1/atomic", API_POST, API_WRITE, API_C_WRITE, false, false, api_txn,
	"the same as txn"},
    {V1 "iterate/prefix", API_GET, API_READ, API_C_LIST, true, false,
	api_iterate, "keys with a prefix"},
    {V1 "blob/get", API_GET, API_READ, API_C_READ, true, false, api_blob_get,
	"read a blob, or a part of it"},
    {V1 "blob/set", API_POST | API_PUT, API_WRITE, API_C_WRITE, false, false,
	api_blob_set, "store a blob"},
    {V1 "blob/delete", API_POST | API_DELETE, API_WRITE, API_C_WRITE, false,
	false, api_delete, "delete a blob"},
    {V1 "blob/iterate/prefix", API_GET, API_READ, API_C_LIST, true, false,
	api_iterate, "blobs with a prefix"},
    {V1 "blob/chunk", API_GET, API_READ, API_C_OTHER, false, false,
	api_blob_chunk_get, "read one chunk"},
    {V1 "blob/chunk", API_POST | API_PUT, API_WRITE, API_C_WRITE, false, false,
	api_blob_chunk_set, "store one chunk"},
    {V1 "blob/commit", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_blob_commit, "make a blob of stored chunks"},
    {V1 "blob/verify", API_POST, API_WRITE, API_C_READ, true, false,
	api_blob_verify, "read a blob's chunks here, and repair them"},
    {V1 "cache/get", API_GET, API_READ, API_C_READ, API_FOR_PATH, false,
	api_get, "read a cached value"},
    {V1 "cache/set", API_POST | API_PUT, API_WRITE, API_C_WRITE, false, false,
	api_set, "cache a value"},
    {V1 "cache/delete", API_POST | API_DELETE, API_WRITE, API_C_WRITE, false,
	false, api_delete, "delete a cached value"},
    {V1 "cache/setnx", API_POST | API_PUT, API_WRITE, API_C_WRITE, false, false,
	api_setnx, "cache a value if there is none"},
    {V1 "cache/cas", API_POST, API_WRITE, API_C_WRITE, false, false, api_cas,
	"compare and swap in the cache"},
    {V1 "cache/cad", API_POST, API_WRITE, API_C_WRITE, false, false, api_cad,
	"compare and delete in the cache"},
    {V1 "cache/bump", API_POST, API_WRITE, API_C_WRITE, false, false, api_bump,
	"add to a cached number"},
    {V1 "cache/iterate/prefix", API_GET, API_READ, API_C_LIST, true, false,
	api_iterate, "cached keys with a prefix"},
    {V1 "events", API_POST, API_WRITE, API_C_WRITE, false, false, api_publish,
	"publish events"},
    {V1 "events", API_GET, API_READ, API_C_LIST, true, false, api_events,
	"events of a topic, or all topics"},
    {V1 "events", API_DELETE, API_WRITE, API_C_WRITE, false, false, api_delete,
	"delete a topic with its events"},
    {V1 "events/subscribe", API_GET, API_READ, API_C_WATCH, true, false,
	api_subscribe, "events as they are published"},
    {V1 "events/purge", API_POST | API_DELETE, API_WRITE, API_C_OTHER, false,
	false, api_events_purge, "end this node's subscriptions of the tenant"},
    {V1 "events/shake", API_POST | API_DELETE, API_WRITE, API_C_OTHER, false,
	false, api_events_shake, "end all subscriptions of the tenant"},
    {V1 "fs/topic", API_GET, API_READ, API_C_READ, true, false, api_fs_topic,
	"a topic as a file"},
    {V1 "watch", API_GET, API_READ, API_C_WATCH, true, false, api_watch,
	"changes as they happen"},
    {V1 "ping", API_GET, API_READ, API_C_OTHER, false, false, api_ping,
	"who and where"},
    {V1 "limits", API_GET, API_READ, API_C_OTHER, true, false, api_limits,
	"usage and limits of the tenant"},
    {V1 "alias/set", API_POST, API_WRITE, API_C_WRITE, false, false,
	api_alias_set, "make an alias of the API key that asks"},
    {V1 "alias/delete", API_POST | API_DELETE, API_WRITE, API_C_WRITE, false,
	false, api_alias_delete, "end an alias"},
    {V1 "alias/list", API_GET, API_READ, API_C_OTHER, true, false,
	api_alias_list, "aliases of the API key that asks"},
    {V1 "config", API_GET, API_READ, API_C_OTHER, false, false, api_config,
	"effective configuration"},
    {V1 "join", API_GET, API_ADMIN, API_C_OTHER, false, false, api_join,
	"add a node as a spare"},
    {V1 "member", API_GET, API_READ, API_C_OTHER, false, false, api_member_list,
	"members and their state"},
    {V1 "member", API_POST, API_ADMIN, API_C_OTHER, false, false,
	api_member_change, "add, promote, demote or remove a member"},
    {V1 "leader", API_GET, API_READ, API_C_OTHER, false, false, api_leader_show,
	"who leads"},
    {V1 "leader", API_POST, API_ADMIN, API_C_OTHER, false, false,
	api_leader_transfer, "have another node lead"},
    {V1 "backups", API_GET, API_READ, API_C_OTHER, false, false,
	api_backup_list, "list backups"},
    {V1 "backups", API_POST, API_ADMIN, API_C_OTHER, false, false,
	api_backup_new, "take a backup"},
    {"/admin/snapshot", API_POST, API_ADMIN, API_C_OTHER, false, false,
	api_backup_new, "as POST backups"},
    {V1 "backups/", API_GET, API_ADMIN, API_C_OTHER, false, true,
	api_backup_get, "manifest, status, verify, data of a backup"},
    {V1 "backups/", API_DELETE, API_ADMIN, API_C_OTHER, false, true,
	api_backup_delete, "delete a backup"},
    {V1 "metrics/rates", API_GET, API_READ, API_C_OTHER, false, false,
	api_rates, "operations per second"},
    {V1 "metrics/history", API_GET, API_READ, API_C_OTHER, false, false,
	api_history, "rates over time, CSV"},
    {V1 "metrics/ops", API_GET, API_READ, API_C_OTHER, false, false, api_ops,
	"operations of one category"},
    {V1 "admin/metrics/ops", API_GET, API_ADMIN, API_C_OTHER, false, false,
	api_admin_ops, "operations per second by category"},
    {V1 "admin/api/create", API_POST, API_ADMIN, API_C_WRITE, false, false,
	api_key_create, "make an API key"},
    {V1 "admin/api/delete", API_POST | API_DELETE, API_ADMIN, API_C_WRITE,
	false, false, api_key_delete, "revoke an API key"},
    {V1 "admin/api/list", API_GET, API_ADMIN, API_C_LIST, true, false,
	api_key_list, "API keys, without their secrets"},
    {V1 "admin/reload", API_POST, API_ADMIN, API_C_OTHER, false, false,
	api_reload, "read the configuration again"},
    {V1 "admin/config", API_POST, API_ADMIN, API_C_OTHER, false, false,
	api_config_set, "change a field of this node's configuration"},
    {"/admin/rate-limit", API_POST, API_ADMIN, API_C_OTHER, false, false,
	api_rate_set, "requests a second that a client may make here"},
    {V1 "admin/limits/set", API_POST, API_ADMIN, API_C_WRITE, false, false,
	api_limits_set, "set a tenant's limits"},
    {V1 "admin/limits/get", API_POST, API_ADMIN, API_C_OTHER, true, false,
	api_limits, "usage and limits of a tenant"},
    {V1 "admin/tenant/clear", API_POST, API_ADMIN, API_C_WRITE, false, false,
	api_tenant_clear, "remove all that a tenant has"},
    {V1 "admin/insight/entity", API_POST, API_ADMIN, API_C_OTHER, true, false,
	api_entity, "all about an API key"},
    {V1 "admin/insight/entity_by_alias", API_POST, API_ADMIN, API_C_OTHER, true,
	false, api_entity, "all about the API key of an alias"},
    {V1 "admin/insight/entities", API_POST, API_ADMIN, API_C_LIST, true, false,
	api_entities, "all about all API keys"},
    {"/db/internal/v1/blob/download", API_GET | API_POST, API_ADMIN, API_C_READ,
	true, false, api_blob_get, "as blob/get"},
    {"/health", API_GET, API_FREE, API_C_OTHER, false, false, api_health,
	"is the process alive"},
    {"/healthz", API_GET, API_FREE, API_C_OTHER, false, false, api_health,
	"is the process alive"},
    {"/livez", API_GET, API_FREE, API_C_OTHER, false, false, api_health,
	"is the process alive"},
    {"/api/health", API_GET, API_FREE, API_C_OTHER, false, false, api_health,
	"is the process alive"},
    {"/readyz", API_GET, API_FREE, API_C_OTHER, false, false, api_ready,
	"does it serve"},
    {"/ready", API_GET, API_FREE, API_C_OTHER, false, false, api_ready,
	"does it serve"},
    {"/api/readyz", API_GET, API_FREE, API_C_OTHER, false, false, api_ready,
	"does it serve"},
    {"/metrics", API_GET, API_READ, API_C_OTHER, false, false, api_metrics,
	"Prometheus text"},
    {"/stats", API_GET, API_READ, API_C_OTHER, false, false, api_stats,
	"counters as JSON"},
    {"/status", API_GET, API_READ, API_C_OTHER, false, false, api_status,
	"the node in one document"},
    {"/cluster", API_GET, API_READ, API_C_OTHER, false, false, api_cluster,
	"members and their state"},
};

static bool route_matches(const struct api_route *r, struct tally_bytes path,
    struct tally_bytes *out_tail)
{
	size_t len = strlen(r->path);

	if (path.len < len || memcmp(path.p, r->path, len) != 0)
		return false;
	if (path.len > len && !r->prefix)
		return false;
	*out_tail = tally_bytes(path.p + len, path.len - len);
	return true;
}

enum tally_space api_route_space(
    const struct api_route *r, enum tally_space given)
{
	static const struct {
		const char *path;
		enum tally_space space;
	} begins[] = {{V1 "blob/", TALLY_SPACE_BLOBS},
	    {"/db/internal/v1/blob/", TALLY_SPACE_BLOBS},
	    {V1 "cache/", TALLY_SPACE_CACHE}, {V1 "events", TALLY_SPACE_EVENTS},
	    {V1 "fs/topic", TALLY_SPACE_EVENTS}};

	for (size_t i = 0; i < sizeof(begins) / sizeof(begins[0]); i++)
		if (!strncmp(r->path, begins[i].path, strlen(begins[i].path)))
			return begins[i].space;
	return given;
}

const struct api_route *api_route_find(struct tally_bytes path,
    enum http_method method, struct tally_bytes *out_tail,
    unsigned *out_allowed)
{
	*out_allowed = 0;
	for (size_t i = 0; i < sizeof(routes) / sizeof(routes[0]); i++) {
		if (!route_matches(&routes[i], path, out_tail))
			continue;
		if (routes[i].methods & 1u << method)
			return &routes[i];
		*out_allowed |= routes[i].methods;
	}
	return NULL;
}
