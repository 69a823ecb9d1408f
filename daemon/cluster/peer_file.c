// SPDX-License-Identifier: Apache-2.0
/* Reading and writing DIR/peers. A corrupt file is ignored, because its
 * contents can be learned again from the log and the other members. */
#include <config.h>

#include <cjson/cJSON.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <sodium.h>

#include "base/clock.h"
#include "base/file.h"
#include "base/json_writer.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "daemon/cluster/peer_file.h"
#include "daemon/cluster/cluster_priv.h"
#include "base/hash.h"

/* The first field, which covers the rest of the file. It is optional, so that
 * the file can be edited. */
#define CHECKSUM_FIELD "{\"checksum\":\""

enum {
	FILE_MAX = 64 << 10,
	CHECKSUM_AT = sizeof(CHECKSUM_FIELD) - 1,
	CHECKSUM_LEN = 16,
	CHECKSUM_END = CHECKSUM_AT + CHECKSUM_LEN,
};

struct peer_file {
	char *data_dir;
	pthread_t thread;
	pthread_mutex_t lock;
	pthread_cond_t cond;
	struct tally_buf text; /* to be written; empty = nothing */
	bool is_stopped;
	bool is_failing;
};

static void file_checksum(struct tally_bytes text, char out[CHECKSUM_LEN + 1])
{
	(void)snprintf(out, CHECKSUM_LEN + 1, "%016" PRIx64,
	    tally_hash(
		tally_bytes(text.p + CHECKSUM_END, text.len - CHECKSUM_END)));
}

/* --- reading */

static bool file_is_intact(const char *text)
{
	char checksum[CHECKSUM_LEN + 1];

	if (strncmp(text, CHECKSUM_FIELD, CHECKSUM_AT) != 0)
		return true;
	if (strlen(text) < CHECKSUM_END)
		return false;
	file_checksum(tally_bytes_str(text), checksum);
	return memcmp(text + CHECKSUM_AT, checksum, CHECKSUM_LEN) == 0;
}

static char *file_load(const char *data_dir)
{
	char path[PATH_MAX];
	char *text = tally_alloc(FILE_MAX + 1);
	ssize_t n = -1;
	int fd;

	(void)snprintf(path, sizeof(path), "%s/peers", data_dir);
	fd = open(path, O_RDONLY | O_CLOEXEC);
	if (fd >= 0) {
		n = read(fd, text, FILE_MAX);
		(void)close(fd);
	}
	text[n < 0 ? 0 : n] = '\0';
	return text;
}

static bool file_is_address(const char *s)
{
	size_t len = strlen(s);

	for (size_t i = 0; i < len; i++)
		if (s[i] <= ' ' || s[i] > '~' || s[i] == '"' || s[i] == '\\')
			return false;
	return len <= MSG_ADDRESS_MAX;
}

static const char *file_string(const cJSON *json, const char *name)
{
	const char *text =
	    cJSON_GetStringValue(cJSON_GetObjectItem(json, name));

	return text ? text : "";
}

static void file_read_peer(const cJSON *json, struct peer_saved *out)
{
	const cJSON *id = cJSON_GetObjectItemCaseSensitive(json, "id");
	const cJSON *address =
	    cJSON_GetObjectItemCaseSensitive(json, "address");
	struct msg_peer *to = &out->peers[out->npeers];

	if (out->npeers == MSG_MEMBERS_MAX || !cJSON_IsString(id) ||
	    !cJSON_IsString(address) || !file_is_address(address->valuestring))
		return;
	to->id = strtoull(id->valuestring, NULL, 10);
	(void)snprintf(
	    to->address, sizeof(to->address), "%s", address->valuestring);
	for (enum msg_role role = 0; role <= MSG_ROLE_SPARE; role++)
		if (strcmp(file_string(json, "role"), msg_role_name(role)) == 0)
			to->role = role;
	out->npeers += to->id != 0;
}

static void file_read_identity(const cJSON *json, struct peer_saved *out)
{
	const char *cluster = file_string(json, "cluster_id");

	out->self = strtoull(file_string(json, "self"), NULL, 10);
	out->join_index = strtoull(file_string(json, "join_index"), NULL, 10);
	out->is_founding = cJSON_IsTrue(cJSON_GetObjectItem(json, "founding"));
	out->has_sign = cJSON_IsTrue(cJSON_GetObjectItem(json, "cluster_seen"));
	out->is_removed = cJSON_IsTrue(cJSON_GetObjectItem(json, "removed"));
	out->is_superseded =
	    cJSON_IsTrue(cJSON_GetObjectItem(json, "superseded"));
	if (sodium_hex2bin(out->cluster, MSG_CLUSTER_LEN, cluster,
		strlen(cluster), NULL, NULL, NULL))
		memset(out->cluster, 0, MSG_CLUSTER_LEN);
}

void peer_file_read(const char *data_dir, struct peer_saved *out)
{
	char *text = file_load(data_dir);
	cJSON *json = file_is_intact(text) ? cJSON_Parse(text) : NULL;
	const cJSON *format = cJSON_GetObjectItemCaseSensitive(json, "format");
	const cJSON *log = cJSON_GetObjectItemCaseSensitive(json, "log_format");
	const cJSON *peer;

	memset(out, 0, sizeof(*out));
	if (cJSON_IsNumber(format) && format->valueint == PEER_FILE_FORMAT) {
		out->has_joined = cJSON_IsTrue(
		    cJSON_GetObjectItemCaseSensitive(json, "joined"));
		file_read_identity(json, out);
		if (cJSON_IsNumber(log) && log->valueint > 0)
			out->format = (uint32_t)log->valueint;
		cJSON_ArrayForEach(
		    peer, cJSON_GetObjectItemCaseSensitive(json, "peers"))
		    file_read_peer(peer, out);
	}
	cJSON_Delete(json);
	free(text);
}

/* --- writing */

/* Write everything before the first peer. */
static void file_begin(const struct peer_saved *s, struct json_writer *w)
{
	json_object(w, NULL);
	json_strf(w, "checksum", "%0*d", CHECKSUM_LEN, 0);
	json_u64(w, "format", PEER_FILE_FORMAT);
	json_bool(w, "joined", s->has_joined);
	json_u64(w, "log_format", s->format);
	json_u64_str(w, "self", s->self);
	json_hex(w, "cluster_id", tally_bytes(s->cluster, MSG_CLUSTER_LEN));
	if (s->join_index)
		json_u64_str(w, "join_index", s->join_index);
	if (s->is_founding)
		json_bool(w, "founding", true);
	if (s->has_sign)
		json_bool(w, "cluster_seen", true);
	if (s->is_removed)
		json_bool(w, "removed", true);
	if (s->is_superseded)
		json_bool(w, "superseded", true);
	json_array(w, "peers");
}

static void file_begin_peer(
    struct json_writer *w, uint64_t id, const char *address, enum msg_role role)
{
	json_newline(w);
	json_object(w, NULL);
	json_u64_str(w, "id", id);
	json_str(w, "address", address);
	json_str(w, "role", msg_role_name(role));
}

static void file_end(struct json_writer *w)
{
	char checksum[CHECKSUM_LEN + 1];

	if (json_finish_line(w))
		return;
	file_checksum(tally_buf_bytes(w->buf), checksum);
	memcpy(w->buf->p + CHECKSUM_AT, checksum, CHECKSUM_LEN);
}

static void file_begin_current(
    const struct cluster *cl, struct json_writer *w, struct tally_buf *out)
{
	struct peer_saved s = {.self = cl->opts.id,
	    .join_index =
		cl->state.join == CLUSTER_JOIN_DONE ? 0 : cl->join_index,
	    .is_founding = cluster_is_new(&cl->state),
	    .is_removed = cl->state.listing == CLUSTER_REMOVED,
	    .has_joined = cl->state.join == CLUSTER_JOIN_DONE,
	    .format = cl->format};

	memcpy(s.cluster, cl->cluster_id, MSG_CLUSTER_LEN);
	json_init(w, out);
	file_begin(&s, w);
}

static void file_render_saved(const struct peer_saved *m, struct tally_buf *out)
{
	struct json_writer w;

	json_init(&w, out);
	file_begin(m, &w);
	for (uint32_t i = 0; i < m->npeers; i++) {
		file_begin_peer(
		    &w, m->peers[i].id, m->peers[i].address, m->peers[i].role);
		json_end(&w);
	}
	file_end(&w);
}

void peer_saved_init(
    struct peer_saved *out, uint64_t self, const struct msg_joined *m)
{
	out->self = self;
	memcpy(out->cluster, m->cluster, MSG_CLUSTER_LEN);
	for (uint32_t i = 0; i < m->npeers; i++)
		if (m->peers[i].id != self)
			out->peers[out->npeers++] = m->peers[i];
}

int peer_file_save(const char *data_dir, const struct peer_saved *saved,
    struct tally_errmsg *msg)
{
	struct tally_buf text = tally_buf(FILE_MAX);
	int err;

	file_render_saved(saved, &text);
	err = text.err
		  ? text.err
		  : tally_file_put(data_dir, "peers", tally_buf_bytes(&text));
	tally_buf_fini(&text);
	return err ? tally_fail(msg, err, "cannot write %s/peers: %s", data_dir,
			 tally_err_text(err))
		   : 0;
}

void peer_file_post(struct peer_file *f, const struct peer_saved *saved)
{
	pthread_mutex_lock(&f->lock);
	tally_buf_reset(&f->text);
	file_render_saved(saved, &f->text);
	(void)pthread_cond_signal(&f->cond);
	pthread_mutex_unlock(&f->lock);
}

/* A spare has no configuration, so it saves every node that it knows. */
static bool file_has_members(const struct cluster *cl)
{
	list_each(i, &cl->entries)
	{
		if (list_of(i, struct peer_entry, node)->is_member)
			return true;
	}
	return false;
}

static void file_put_entry(
    const struct peer_entry *e, int64_t now_ms, struct json_writer *w)
{
	int64_t ago_ms = now_ms - e->seen_ms;
	char seen[32] = "";

	if (e->seen_ms)
		tally_clock_rfc3339(
		    tally_clock_real_ns() - ago_ms * NS_PER_MS, seen);
	file_begin_peer(w, e->id, e->address, e->role);
	json_u64(w, "term", e->status.term);
	json_u64(w, "index", e->status.last_index);
	json_str(w, "seen", seen);
	json_end(w);
}

/* Return true if the contents changed enough to justify a write. */
static bool file_is_due(struct cluster *cl, int64_t now_ms)
{
	bool has_members = file_has_members(cl);
	uint64_t hash, indexes;
	struct json_writer w;
	struct tally_buf b = tally_buf(FILE_MAX);

	file_begin_current(cl, &w, &b);
	list_each(i, &cl->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);

		if (e->is_member || !has_members)
			tally_buf_printf(&b, "%" PRIu64 " %s %d\n", e->id,
			    e->address, (int)e->role);
	}
	hash = tally_hash(tally_buf_bytes(&b));
	list_each(i, &cl->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);

		tally_buf_le64(&b, e->status.term);
		tally_buf_le64(&b, e->status.last_index);
	}
	indexes = tally_hash(tally_buf_bytes(&b));
	tally_buf_fini(&b);
	if (hash == cl->file_hash &&
	    (indexes == cl->file_indexes ||
		now_ms - cl->file_ms < PEER_FILE_INDEX_MS))
		return false;
	cl->file_hash = hash;
	cl->file_indexes = indexes;
	return true;
}

static void file_render(
    struct cluster *cl, int64_t now_ms, struct tally_buf *out)
{
	const bool has_members = file_has_members(cl);
	struct json_writer w;

	file_begin_current(cl, &w, out);
	list_each(i, &cl->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);

		if (e->is_member || !has_members)
			file_put_entry(e, now_ms, &w);
	}
	file_end(&w);
}

void peer_file_tick(struct cluster *cl, int64_t now_ms)
{
	struct peer_file *f = cl->file;

	if (cl->state.origin == CLUSTER_SUPERSEDED || !file_is_due(cl, now_ms))
		return;
	cl->file_ms = now_ms;
	pthread_mutex_lock(&f->lock);
	tally_buf_reset(&f->text);
	file_render(cl, now_ms, &f->text);
	(void)pthread_cond_signal(&f->cond);
	pthread_mutex_unlock(&f->lock);
}

static void file_write(struct peer_file *f, struct tally_bytes text)
{
	int err = tally_file_put(f->data_dir, "peers", text);

	if (err && !f->is_failing)
		tally_log(TALLY_LOG_WARN, "cannot write the list of peers",
		    F_STR("dir", f->data_dir), F_ERR(err), F_END);
	f->is_failing = err != 0;
}

static void *file_main(void *arg)
{
	struct peer_file *f = arg;
	struct tally_buf text;

	pthread_mutex_lock(&f->lock);
	while (f->text.len || !f->is_stopped) {
		if (f->text.len == 0) {
			(void)pthread_cond_wait(&f->cond, &f->lock);
			continue;
		}
		text = f->text;
		tally_buf_init(&f->text, FILE_MAX);
		pthread_mutex_unlock(&f->lock);
		file_write(f, tally_buf_bytes(&text));
		tally_buf_fini(&text);
		pthread_mutex_lock(&f->lock);
	}
	pthread_mutex_unlock(&f->lock);
	return NULL;
}

struct peer_file *peer_file_start(const char *data_dir)
{
	struct peer_file *f = tally_new(struct peer_file);

	f->data_dir = tally_strdup(data_dir);
	(void)pthread_mutex_init(&f->lock, NULL);
	(void)pthread_cond_init(&f->cond, NULL);
	tally_buf_init(&f->text, FILE_MAX);
	if (tally_thread_start(&f->thread, "peer-file", file_main, f))
		tally_die("cannot start", "a thread", TALLY_ENOMEM);
	return f;
}

void peer_file_stop(struct peer_file *f)
{
	pthread_mutex_lock(&f->lock);
	f->is_stopped = true;
	(void)pthread_cond_signal(&f->cond);
	pthread_mutex_unlock(&f->lock);
	(void)pthread_join(f->thread, NULL);
	(void)pthread_cond_destroy(&f->cond);
	(void)pthread_mutex_destroy(&f->lock);
	tally_buf_fini(&f->text);
	free(f->data_dir);
	free(f);
}
