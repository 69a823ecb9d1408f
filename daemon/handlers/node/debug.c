// SPDX-License-Identifier: Apache-2.0
/* Inspection of the process: threads, memory, connections and usage by API key.
 * Reading proc(5) performs no disk I/O, so the API thread may do it. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <dirent.h>
#include <inttypes.h>
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/file.h"
#include "base/libc.h"
#include "base/log.h"
#include "daemon/metrics/usage.h"

enum { PROC_FILE_MAX = 1 << 20, CONNECTIONS_DEFAULT = 1000 };

/* Return the text of a file, valid as long as r, or "" if it is unreadable. */
static const char *read_proc(struct request *r, const char *path)
{
	const char *text = "";
	struct tally_buf buf = tally_buf(PROC_FILE_MAX);

	if (tally_file_get(path, &buf, NULL) == 0 && buf.len)
		text = arena_string(&r->arena, tally_buf_bytes(&buf));
	tally_buf_fini(&buf);
	return text;
}

/* --- Threads */

static const char *thread_state(char code)
{
	switch (code) {
	case 'R':
		return "running";
	case 'S':
		return "sleeping";
	case 'D':
		return "disk_wait";
	default:
		return "stopped";
	}
}

/* A thread that has just exited is omitted. */
static void put_thread(struct request *r, unsigned long tid)
{
	const char *stat, *name, *end, *channel;
	uint64_t user, system;
	char path[64], state;

	(void)snprintf(path, sizeof(path), "/proc/self/task/%lu/stat", tid);
	stat = read_proc(r, path);
	name = strchr(stat, '(');
	end = strrchr(stat, ')');
	if (!name || !end ||
	    sscanf(end,
		") %c %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %" SCNu64
		" %" SCNu64,
		&state, &user, &system) != 3)
		return;
	(void)snprintf(path, sizeof(path), "/proc/self/task/%lu/wchan", tid);
	channel = read_proc(r, path);
	json_object(&r->json, NULL);
	json_u64(&r->json, "tid", tid);
	/* Renaming the main thread would rename the process. */
	json_bytes(&r->json, "name",
	    tid == (unsigned long)getpid()
		? tally_bytes_str("api")
		: tally_bytes(name + 1, (size_t)(end - name) - 1));
	json_str(&r->json, "state", thread_state(state));
	json_u64(&r->json, "cpu_ms",
	    (user + system) * MS_PER_S / (uint64_t)sysconf(_SC_CLK_TCK));
	json_str(
	    &r->json, "wait_channel", strcmp(channel, "0") == 0 ? "" : channel);
	json_end(&r->json);
}

int handle_debug_threads(struct request *r)
{
	DIR *dir = opendir("/proc/self/task");

	if (!dir)
		return tally_fail_errno(&r->msg, "list", "/proc/self/task");
	json_array(reply_begin(r), "threads");
	for (const struct dirent *e = readdir(dir); e; e = readdir(dir))
		if (e->d_name[0] != '.')
			put_thread(r, strtoul(e->d_name, NULL, 10));
	(void)closedir(dir);
	return reply_json_line(r);
}

/* --- Memory */

int handle_debug_memory(struct request *r)
{
	static const char *const fields[][2] = {{"resident_bytes", "\nVmRSS:"},
	    {"peak_resident_bytes", "\nVmHWM:"},
	    {"anonymous_bytes", "\nRssAnon:"}, {"file_bytes", "\nRssFile:"},
	    {"swap_bytes", "\nVmSwap:"}};
	const char *status = read_proc(r, "/proc/self/status");
	const struct mallinfo2 heap = mallinfo2();
	struct apply *apply = r->host->parts.apply;
	struct json_writer *w = reply_begin(r);

	if (!*status)
		return request_fail(
		    r, TALLY_EIO, "cannot read /proc/self/status");
	for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++) {
		const char *line = strstr(status, fields[i][1]);

		json_u64(w, fields[i][0],
		    line ? strtoull(line + strlen(fields[i][1]), NULL, 10) << 10
			 : 0);
	}
	json_u64(w, "heap_used_bytes", heap.uordblks + heap.hblkhd);
	json_u64(w, "heap_free_bytes", heap.fordblks);
	json_u64(w, "store_map_bytes", store_map_bytes(r->host->opts.store));
	json_u64(w, "apply_queue_bytes", apply ? apply_queue_bytes(apply) : 0);
	return reply_json_line(r);
}

/* --- Connections */

struct listing {
	struct json_writer *out;
	uint64_t left;
	bool has_more;
};

static bool put_connection(const struct http_conn_info *c, void *arg)
{
	char address[NET_TEXT_MAX];
	struct listing *l = arg;
	struct json_writer *w = l->out;

	l->has_more = l->left == 0;
	if (l->has_more)
		return false;
	l->left--;
	json_object(w, NULL);
	json_u64(w, "id", c->id);
	if (c->peer.is_unix) {
		json_str(w, "listener", "socket");
		json_strf(w, "client", "pid=%d,uid=%u", (int)c->peer.pid,
		    (unsigned)c->peer.uid);
	} else {
		net_text(c->peer.address, address);
		json_str(
		    w, "listener", c->peer.is_private ? "private" : "public");
		json_strf(w, "client",
		    strchr(address, ':') ? "[%s]:%u" : "%s:%u", address,
		    c->port);
	}
	json_str(w, "state", c->state);
	json_u64(w, "age_ms", c->age_ms);
	json_u64(w, "requests", c->label.requests);
	json_str(w, "operation", c->label.operation ? c->label.operation : "");
	json_hex(w, "key_id",
	    tally_bytes(c->label.key_id, c->label.has_key ? APIKEY_ID_LEN : 0));
	json_u64(w, "queued_bytes", c->queued_bytes);
	json_end(w);
	return true;
}

int handle_debug_connections(
    struct request *r, const struct debug_connections_args *a)
{
	struct listing l = {.out = reply_begin(r),
	    .left = a->has_limit ? a->limit : CONNECTIONS_DEFAULT};

	json_u64(l.out, "total", http_server_stats(r->host->http)->conns);
	json_array(l.out, "connections");
	http_server_each(r->host->http, a->after, put_connection, &l);
	json_end(l.out);
	json_bool(l.out, "more", l.has_more);
	return reply_json_line(r);
}

int handle_disconnect(struct request *r, const struct disconnect_args *a)
{
	if (a->connection == http_req_connection(r->http))
		return request_fail(r, TALLY_EINVAL,
		    "connection %" PRIu64 " carries this request",
		    a->connection);
	if (http_server_disconnect(r->host->http, a->connection))
		return request_fail(r, TALLY_ENOTFOUND,
		    "this node has no connection %" PRIu64
		    "; see `tally debug connections`",
		    a->connection);
	tally_log(TALLY_LOG_INFO, "connection closed by a request",
	    F_U64("conn", a->connection), F_END);
	return reply_ok(r);
}

/* --- Usage */

int handle_key_usage(struct request *r)
{
	struct json_writer *w = reply_begin(r);

	json_array(w, "keys");
	for (const struct usage_key *k = usage_key_next(NULL); k;
	     k = usage_key_next(k)) {
		json_object(w, NULL);
		json_hex(w, "id", tally_bytes(k->id, APIKEY_ID_LEN));
		json_str(w, "tenant", k->tenant);
		json_u64(w, "requests", k->requests);
		json_u64(w, "writes", k->writes);
		json_u64(w, "events", k->events);
		json_u64(w, "errors", k->errors);
		json_u64(w, "received_bytes", k->received_bytes);
		json_u64(w, "subscriptions", k->subscriptions);
		json_end(w);
	}
	return reply_json_line(r);
}
