// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <string.h>

#include "base/clock.h"
#include "wire/json.h"
#include "wire/text.h"

/* Events: publishing lines to topics, and reading them. Who subscribes is in
 * watch.c. An event is a line of text; one that is JSON is told as such. */

enum {
	EVENT_MS_PER_S = 1000,
	EVENT_PERM = 0644,
	EVENT_READ_DEFAULT = 1000,
	EVENT_READ_MAX = 10000,
	EVENT_TOPICS_MAX = 10000,
	EVENT_BYTES_MAX = 1 << 20, /* of lines at once */
	EVENT_TEXT_MAX = 4 << 20,  /* the same as JSON */
};

/* --- publishing */

/* {"topic":..., "data":...}: a line of JSON. */
static int event_take_json(struct tally_bytes body, struct tally_buf *topic,
    struct tally_buf *id, struct tally_buf *line, struct tally_errmsg *msg)
{
	cJSON *json = NULL;
	int err = api_json(body, &json, msg);

	if (!err) {
		err = api_json_bytes(json, "topic", topic, msg);
		if (err == TALLY_ENOTFOUND)
			err = tally_fail(
			    msg, TALLY_EINVAL, "\"topic\" is missing");
	}
	if (!err) {
		err = api_json_bytes(json, "id", id, msg);
		err = err == TALLY_ENOTFOUND ? 0 : err;
	}
	cJSON_Delete(json);
	if (err)
		return err;
	err = tally_json_find(body, "data", line);
	if (err == TALLY_ENOTFOUND)
		err = tally_fail(msg, TALLY_EINVAL, "\"data\" is missing");
	return err == TALLY_EINVAL && !*msg->text
		   ? tally_fail(msg, err, "the body is not one JSON object")
		   : err;
}

static void event_propose(struct api *a, struct http_req *req,
    const struct api_in *in, struct tally_bytes topic, struct tally_bytes id,
    struct tally_bytes lines)
{
	const struct conf *conf = a->opts.conf;
	struct cmd op = {.type = CMD_PUBLISH,
	    .key = topic,
	    .idem = id,
	    .value = lines,
	    .flags = in->excl ? CMD_F_CREATE_ONLY : 0,
	    .mode = EVENT_PERM,
	    .ttl_ms = (uint64_t)conf->events.max_age_s * EVENT_MS_PER_S,
	    .limit_entries = conf->events.max_count,
	    .limit_bytes = conf->events.max_bytes};

	api_fill(a, in, &op);
	api_propose(a, req, in, &op, API_TELL_EVENT);
}

void api_publish(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_bytes body = http_req_body(req);
	struct tally_buf topic, id, line;
	struct tally_errmsg msg = {""};
	int err = 0;

	tally_buf_init(&topic, TALLY_NAME_MAX);
	tally_buf_init(&id, CMD_IDEM_MAX);
	tally_buf_init(&line, CMD_ENTRY_MAX);
	if (in->raw_body) {
		tally_buf_put(&topic, in->path.p, in->path.len);
		tally_buf_put(&line, body.p, body.len);
	} else {
		err = event_take_json(body, &topic, &id, &line, &msg);
	}
	if (line.len && line.p[line.len - 1] != '\n')
		tally_buf_u8(&line, '\n');
	if (!err)
		err = topic.err ? TALLY_ENAMETOOLONG : line.err;
	if (!err && tally_path_check_name(tally_buf_bytes(&topic)))
		err = tally_fail(&msg, TALLY_EINVAL,
		    "a topic is one name, of 1 to %d bytes and without '/'",
		    TALLY_NAME_MAX);
	if (!err && !line.len && !in->create)
		err = tally_fail(&msg, TALLY_EINVAL, "there is no event");
	if (err)
		api_reply_err(a, req, err, msg.text);
	else
		event_propose(a, req, in, tally_buf_bytes(&topic),
		    tally_buf_bytes(&id), tally_buf_bytes(&line));
	tally_buf_fini(&topic);
	tally_buf_fini(&id);
	tally_buf_fini(&line);
}

/* --- telling */

struct event_walk {
	struct api_events *e;
	struct tally_buf *out;
	uint64_t left;
	const char *between;
};

/* Any line can be published; one that is JSON goes as it is. */
static void event_put_data(struct tally_buf *out, struct tally_bytes line)
{
	struct tally_bytes rest = line;

	if (tally_json_can(line) && tally_json_take(&rest, NULL) && !rest.len) {
		tally_buf_str(out, "\"data\":");
		tally_buf_put(out, line.p, line.len);
	} else {
		tally_json_member(out, "data", line);
	}
}

static void event_put(struct event_walk *w, struct tally_bytes line,
    uint64_t sequence, tally_nsec time)
{
	char at[32];

	tally_clock_rfc3339(time, at);
	tally_buf_str(w->out, "{");
	tally_json_member(w->out, "topic", w->e->topic);
	tally_buf_printf(w->out,
	    ",\"sequence\":%" PRIu64 ",\"emitted_at\":\"%s\",", sequence, at);
	event_put_data(w->out, line);
	tally_buf_str(w->out, "}");
}

static int on_block(uint64_t begin, const struct entry *block, void *arg)
{
	struct event_walk *w = arg;
	struct tally_bytes rest = block->value;
	size_t skip = 0;

	if (w->e->at > begin) /* to where the line begins that it is in */
		skip = w->e->at - begin < rest.len ? (size_t)(w->e->at - begin)
						   : rest.len;
	while (skip && rest.p[skip - 1] != '\n')
		skip--;
	begin += skip;
	rest = tally_bytes(rest.p + skip, rest.len - skip);
	while (rest.len) {
		const uint8_t *end = memchr(rest.p, '\n', rest.len);
		size_t len = end ? (size_t)(end - rest.p) : rest.len;
		size_t all = len + (end != NULL);

		begin += all;
		if (begin > w->e->at) {
			if (!w->left || w->out->len > EVENT_TEXT_MAX)
				return TALLY_EINTR;
			w->left--;
			event_put(w, tally_bytes(rest.p, len), begin,
			    block->mtime_ns);
			tally_buf_str(w->out, w->between);
			w->e->at = begin;
		}
		rest = tally_bytes(rest.p + all, rest.len - all);
	}
	return w->out->err;
}

int api_events_put(struct store_txn *t, const struct query_scope *s,
    struct api_events *e, uint64_t most, const char *between,
    struct tally_buf *out)
{
	struct event_walk w = {
	    .e = e, .out = out, .left = most, .between = between};

	return query_events(t, s, e->topic, e->at, on_block, &w);
}

int api_events_from(struct store_txn *t, const struct query_scope *s,
    const struct api_in *in, struct query_topic *topic, uint64_t *out,
    struct tally_errmsg *msg)
{
	int err = query_topic(t, s, api_bytes(&in->path), topic);

	if (err == TALLY_EINVAL || err == TALLY_ENAMETOOLONG)
		return tally_fail(msg, err,
		    in->path.len ? "a topic is one name, without '/'"
				 : "Missing topic");
	if (err && err != TALLY_ENOTFOUND)
		return err;
	if (in->has_from && in->from > topic->end)
		return tally_fail(msg, TALLY_ERANGE,
		    "there is no event %" PRIu64 " yet, the newest is %" PRIu64
		    " (has the topic been deleted meanwhile?)",
		    in->from, topic->end);
	*out = in->has_from ? in->from : topic->end;
	return err;
}

/* --- reading */

struct event_topics {
	struct tally_buf out;
	struct store_txn *t;
	const struct query_scope *s;
	unsigned left;
	bool more;
};

static int on_topic(
    struct tally_bytes name, const struct tally_attr *attr, void *arg)
{
	struct event_topics *l = arg;
	struct query_topic topic;
	char at[32];
	int err = query_topic(l->t, l->s, name, &topic);

	l->more = !err && !l->left;
	if (err || l->more)
		return err ? err : TALLY_EINTR;
	l->left--;
	tally_clock_rfc3339(attr->mtime_ns, at);
	tally_buf_str(&l->out, l->out.p[l->out.len - 1] == '[' ? "{" : ",{");
	tally_json_member(&l->out, "topic", name);
	tally_buf_printf(&l->out,
	    ",\"events\":%" PRIu64 ",\"bytes\":%" PRIu64 ",\"oldest\":%" PRIu64
	    ",\"newest\":%" PRIu64 ",\"emitted_at\":\"%s\"}",
	    topic.events, topic.end - topic.begin, topic.begin, topic.end, at);
	return l->out.err;
}

static int event_list_topics(struct store_txn *t, const struct query_scope *s,
    const struct api_in *in, struct tally_buf *out)
{
	struct event_topics l = {
	    .out = *out, .t = t, .s = s, .left = EVENT_TOPICS_MAX};
	int err;

	tally_buf_str(&l.out, "{\"topics\":[");
	err = query_list(
	    t, s, tally_bytes(NULL, 0), api_bytes(&in->name), on_topic, &l);
	tally_buf_printf(&l.out, "],\"more\":%s}", l.more ? "true" : "false");
	*out = l.out;
	return err == TALLY_EINTR ? 0 : err;
}

static int event_list(struct store_txn *t, const struct query_scope *s,
    const struct api_in *in, struct tally_buf *out, struct tally_errmsg *msg)
{
	uint64_t most = in->limit ? in->limit : EVENT_READ_DEFAULT;
	struct api_events e = {.topic = api_bytes(&in->path)};
	struct query_topic topic = {0};
	size_t begin;
	int err = api_events_from(t, s, in, &topic, &e.at, msg);

	if (err)
		return err;
	if (!in->has_from)
		e.at = topic.begin;
	tally_buf_str(out, "{");
	tally_json_member(out, "topic", e.topic);
	tally_buf_printf(out,
	    ",\"oldest\":%" PRIu64 ",\"newest\":%" PRIu64 ",\"events\":[",
	    topic.begin, topic.end);
	begin = out->len;
	err = api_events_put(
	    t, s, &e, most < EVENT_READ_MAX ? most : EVENT_READ_MAX, ",", out);
	if (out->len > begin)
		out->len--; /* the last comma */
	tally_buf_printf(
	    out, "],\"more\":%s}", err == TALLY_EINTR ? "true" : "false");
	return err == TALLY_EINTR ? 0 : err;
}

static void event_reply(struct api *a, struct http_req *req,
    struct store_txn *t, const char *type, int err, struct tally_buf *out,
    const struct tally_errmsg *msg)
{
	struct api_headers h;

	if (!err)
		err = out->err;
	if (err)
		api_reply_err(a, req, err, msg->text);
	else
		http_reply(req, 200, type,
		    api_headers(&h, store_state(t)->revision, NULL),
		    tally_buf_bytes(out));
	tally_buf_fini(out);
}

void api_events(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	struct query_scope s;
	struct store_txn *t;
	struct tally_buf out;
	int err = api_scope(a, in, &t, &s);

	tally_buf_init(&out, API_ANSWER_MAX);
	if (!err && in->path.is_set)
		err = event_list(t, &s, in, &out, &msg);
	else if (!err)
		err = event_list_topics(t, &s, in, &out);
	event_reply(a, req, t, "application/json", err, &out, &msg);
}

/* --- a topic as a file */

struct event_bytes {
	struct tally_buf *out;
	uint64_t from; /* the next byte wanted */
	size_t left;
};

static int on_bytes(uint64_t begin, const struct entry *block, void *arg)
{
	struct event_bytes *b = arg;
	struct tally_bytes v = block->value;
	size_t skip = b->from > begin ? (size_t)(b->from - begin) : 0;

	if (skip >= v.len)
		return 0;
	v = tally_bytes(v.p + skip, v.len - skip);
	if (v.len > b->left)
		v.len = b->left;
	tally_buf_put(b->out, v.p, v.len);
	b->left -= v.len;
	b->from = begin + skip + v.len;
	return b->left ? b->out->err : TALLY_EINTR;
}

void api_fs_topic(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	struct query_topic topic = {0};
	struct query_scope s;
	struct store_txn *t;
	struct tally_buf out;
	struct event_bytes b = {.out = &out, .from = in->offset};
	int err = api_scope(a, in, &t, &s);

	tally_buf_init(&out, API_ANSWER_MAX);
	if (!err)
		err = query_topic(t, &s, api_bytes(&in->path), &topic);
	if (!err) {
		if (b.from < topic.begin)
			b.from = topic.begin;
		b.left = in->size < EVENT_BYTES_MAX ? (size_t)in->size
						    : EVENT_BYTES_MAX;
		tally_attr_put(&topic.attr, &out);
		tally_buf_le64(&out, topic.begin);
		tally_buf_le64(&out, topic.end);
		tally_buf_le64(&out, b.from);
	}
	if (!err && b.left)
		err = query_events(
		    t, &s, api_bytes(&in->path), b.from, on_bytes, &b);
	event_reply(a, req, t, "application/octet-stream",
	    err == TALLY_EINTR ? 0 : err, &out, &msg);
}
