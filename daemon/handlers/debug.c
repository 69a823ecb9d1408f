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
#include "base/log.h"
#include "daemon/metrics/usage.h"

enum { PROC_FILE_MAX = 1 << 20, CONNECTIONS_DEFAULT = 1000 };

/* Return the text of a file, valid as long as r, or "" if it is unreadable. */
static const char *read_proc(struct request *r, const char *path)
{
	const char *text = "";
	struct tally_buf buf;

	tally_buf_init(&buf, PROC_FILE_MAX);
	if (tally_file_get(path, &buf, NULL) == 0 && buf.len)
		text =
		    (const char *)arena_copy(&r->arena, tally_buf_bytes(&buf))
			.p;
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
	json_separate(&r->out);
	tally_buf_printf(&r->out, "{\"tid\":%lu", tid);
	/* Renaming the main thread would rename the process. */
	json_add(&r->out, "name",
	    tid == (unsigned long)getpid()
		? tally_bytes_str("api")
		: tally_bytes(name + 1, (size_t)(end - name) - 1));
	tally_buf_printf(&r->out, ",\"state\":\"%s\",\"cpu_ms\":%" PRIu64,
	    thread_state(state),
	    (user + system) * MS_PER_S / (uint64_t)sysconf(_SC_CLK_TCK));
	json_add(&r->out, "wait_channel",
	    tally_bytes_str(strcmp(channel, "0") == 0 ? "" : channel));
	tally_buf_u8(&r->out, '}');
}

int handle_debug_threads(struct request *r)
{
	DIR *dir = opendir("/proc/self/task");

	if (!dir)
		return tally_fail_errno(&r->msg, "list", "/proc/self/task");
	tally_buf_str(&r->out, "{\"threads\":[");
	for (const struct dirent *e = readdir(dir); e; e = readdir(dir))
		if (e->d_name[0] != '.')
			put_thread(r, strtoul(e->d_name, NULL, 10));
	(void)closedir(dir);
	tally_buf_str(&r->out, "]}\n");
	return reply_json(r);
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

	if (!*status)
		return request_fail(
		    r, TALLY_EIO, "cannot read /proc/self/status");
	tally_buf_u8(&r->out, '{');
	for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++) {
		const char *line = strstr(status, fields[i][1]);

		tally_buf_printf(&r->out, "\"%s\":%llu,", fields[i][0],
		    line ? strtoull(line + strlen(fields[i][1]), NULL, 10) << 10
			 : 0);
	}
	tally_buf_printf(&r->out,
	    "\"heap_used_bytes\":%zu,\"heap_free_bytes\":%zu,"
	    "\"store_map_bytes\":%" PRIu64 ",\"apply_queue_bytes\":%" PRIu64
	    "}\n",
	    heap.uordblks + heap.hblkhd, heap.fordblks,
	    store_map_bytes(r->host->opts.store),
	    apply ? apply_queue_bytes(apply) : 0);
	return reply_json(r);
}

/* --- Connections */

static void put_key_id(
    struct tally_buf *out, const char *name, const uint8_t *id)
{
	struct key_name text;
	struct key_id key;

	if (id)
		memcpy(key.bytes, id, sizeof(key.bytes));
	json_add(out, name, id ? key_name(key, &text) : tally_bytes_str(""));
}

struct listing {
	struct tally_buf *out;
	uint64_t left;
	bool has_more;
};

static bool put_connection(const struct http_conn_info *c, void *arg)
{
	char address[NET_TEXT_MAX];
	struct listing *l = arg;

	l->has_more = l->left == 0;
	if (l->has_more)
		return false;
	l->left--;
	json_separate(l->out);
	tally_buf_printf(l->out, "{\"id\":%" PRIu64 ",", c->id);
	if (c->peer.is_unix) {
		tally_buf_printf(l->out,
		    "\"listener\":\"socket\",\"client\":\"pid=%d,uid=%u\"",
		    (int)c->peer.pid, (unsigned)c->peer.uid);
	} else {
		net_text(c->peer.address, address);
		tally_buf_printf(l->out,
		    strchr(address, ':')
			? "\"listener\":\"%s\",\"client\":\"[%s]:%u\""
			: "\"listener\":\"%s\",\"client\":\"%s:%u\"",
		    c->peer.is_private ? "private" : "public", address,
		    c->port);
	}
	tally_buf_printf(l->out,
	    ",\"state\":\"%s\",\"age_ms\":%" PRIu64 ",\"requests\":%" PRIu64
	    ",\"operation\":\"%s\"",
	    c->state, c->age_ms, c->label.requests,
	    c->label.operation ? c->label.operation : "");
	put_key_id(l->out, "key_id", c->label.has_key ? c->label.key_id : NULL);
	tally_buf_printf(l->out, ",\"queued_bytes\":%zu}", c->queued_bytes);
	return true;
}

int handle_debug_connections(
    struct request *r, const struct debug_connections_args *a)
{
	struct listing l = {.out = &r->out,
	    .left = a->has_limit ? a->limit : CONNECTIONS_DEFAULT};

	tally_buf_printf(&r->out, "{\"total\":%u,\"connections\":[",
	    http_server_stats(r->host->http)->conns);
	http_server_each(r->host->http, a->after, put_connection, &l);
	tally_buf_printf(
	    &r->out, "],\"more\":%s}\n", l.has_more ? "true" : "false");
	return reply_json(r);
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
	tally_buf_str(&r->out, "{\"keys\":[");
	for (const struct usage_key *k = usage_key_next(NULL); k;
	     k = usage_key_next(k)) {
		json_separate(&r->out);
		tally_buf_u8(&r->out, '{');
		put_key_id(&r->out, "id", k->id);
		json_add(&r->out, "tenant", tally_bytes_str(k->tenant));
		tally_buf_printf(&r->out,
		    ",\"requests\":%" PRIu64 ",\"writes\":%" PRIu64
		    ",\"events\":%" PRIu64 ",\"errors\":%" PRIu64
		    ",\"received_bytes\":%" PRIu64 ",\"subscriptions\":%" PRIu64
		    "}",
		    k->requests, k->writes, k->events, k->errors,
		    k->received_bytes, k->subscriptions);
	}
	tally_buf_str(&r->out, "]}\n");
	return reply_json(r);
}
