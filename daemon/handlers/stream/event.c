// SPDX-License-Identifier: Apache-2.0
/* Publishing and reading events. An event is a line of text, and its sequence
 * number is the position in the topic at which the line ends. The retained
 * events are usually contiguous, but after events.max_age has been lowered,
 * later ones can expire before earlier ones. */
#include <config.h>

#include "daemon/handlers/stream/event.h"

#include <inttypes.h>
#include <sys/param.h>

#include "base/text.h"
#include "wire/api/json.h"

enum {
	EVENTS_DEFAULT = 1000,
	EVENTS_MAX = 10000, /* also of topics in a page */
	RAW_BYTES_MAX = 1 << 20,
	JSON_BYTES_MAX = 4 << 20,
};

static int check_topic_name(struct request *r)
{
	if (!tally_path_check_name(r->args.path))
		return 0;
	return request_fail(
	    r, TALLY_EINVAL, "\"topic\" must be one name, without '/'");
}

/* --- Writing */

static int on_published(struct request *r, const struct cmd_result *result)
{
	if (result->has_attr)
		reply_entry_headers(r, &result->attr);
	json_i64(reply_begin(r), "sequence", result->number);
	json_u64(&r->json, "revision", result->revision);
	return reply_json(r);
}

int handle_publish(struct request *r, const struct publish_args *a)
{
	const struct conf *conf = r->host->opts.conf;
	struct cmd cmd = {.type = CMD_PUBLISH,
	    .flags = a->excl ? CMD_F_CREATE_ONLY : 0,
	    .mode = propose_default_mode(r, TALLY_KIND_FILE),
	    .ttl_ms = ttl_to_ms(conf->events.max_age_s),
	    .publish.max_events = conf->events.max_count,
	    .publish.max_bytes = conf->events.max_bytes};
	struct tally_buf lines = tally_buf(CMD_ENTRY_MAX);
	int err = check_topic_name(r);

	if (!err && !a->data.len && !a->create)
		err = request_fail(r, TALLY_EINVAL,
		    "there is no event: argument \"data\" is missing or empty");
	if (err)
		return err;
	tally_buf_put(&lines, a->data.p, a->data.len);
	if (lines.len && lines.p[lines.len - 1] != '\n')
		tally_buf_u8(&lines, '\n');
	cmd.value = tally_buf_bytes(&lines);
	err = lines.err ? lines.err : propose_on_target(r, &cmd, on_published);
	tally_buf_fini(&lines);
	return err;
}

int handle_topic_delete(struct request *r, const struct topic_delete_args *a)
{
	struct cmd cmd = {.type = CMD_DELETE, .flags = CMD_F_MUST_EXIST};
	int err = check_topic_name(r);

	(void)a;
	return err ? err : propose_on_target(r, &cmd, reply_revision);
}

/* --- Reading */

struct event_walk {
	struct request *request;
	struct event_reader reader;
	uint64_t left;
};

static void put_event(
    const struct event_walk *w, struct tally_bytes line, tally_nsec time)
{
	struct json_writer *out = &w->request->json;
	struct tally_bytes rest = line;

	json_object(out, NULL);
	json_bytes(out, "topic", w->request->args.path);
	json_u64(out, "sequence", w->reader.sequence);
	json_time(out, "emitted_at", time);
	/* A line that is valid JSON is passed on verbatim. */
	if (tally_json_can(line) && tally_json_take(&rest, NULL) && !rest.len)
		json_raw(out, "data", line);
	else
		json_bytes(out, "data", line);
	json_end(out);
	if (!out->depth)
		tally_buf_u8(out->buf, '\n');
}

/* Whether a reader misses events if the next retained one is at position. */
static bool is_lost_before(const struct event_reader *reader, uint64_t position)
{
	return position > reader->sequence && position > reader->began;
}

static int on_block(uint64_t begin, const struct entry *block, void *arg)
{
	struct event_walk *w = arg;
	const uint64_t after = w->reader.sequence;
	struct tally_bytes rest = block->value;
	size_t skip = after > begin ? MIN(after - begin, rest.len) : 0;

	if (is_lost_before(&w->reader, begin))
		return TALLY_EINTR;
	while (skip && rest.p[skip - 1] != '\n')
		skip--;
	rest = tally_bytes(rest.p + skip, rest.len - skip);
	while (rest.len) {
		const struct tally_bytes line = tally_bytes_cut(&rest, '\n');
		const uint64_t end = begin + block->value.len - rest.len;

		if (end <= after)
			continue;
		if (!w->left || w->request->out.len > JSON_BYTES_MAX)
			return TALLY_EINTR;
		w->left--;
		w->reader.sequence = end;
		put_event(w, line, block->mtime_ns);
	}
	return w->request->out.err;
}

int event_put(struct request *r, const struct query_topic *topic,
    struct event_reader *reader, uint64_t max)
{
	struct event_walk w = {r, *reader, max};
	const int err = query_events(r->view.txn, &r->view.scope, r->args.path,
	    reader->sequence, on_block, &w);

	*reader = w.reader;
	return !err && is_lost_before(reader, topic->end) ? TALLY_EINTR : err;
}

static int on_retained(uint64_t begin, const struct entry *block, void *arg)
{
	(void)block;
	*(uint64_t *)arg = begin;
	return TALLY_EINTR;
}

/* Get the first position, not below from, that is retained or still to come. */
static int find_retained(struct request *r, const struct query_topic *topic,
    uint64_t from, uint64_t *out)
{
	uint64_t next = topic->end;
	const int err = query_events(r->view.txn, &r->view.scope, r->args.path,
	    from, on_retained, &next);

	*out = MAX(from, next);
	return err == TALLY_EINTR ? 0 : err;
}

int event_skip_lost(struct request *r, const struct query_topic *topic,
    struct event_reader *reader)
{
	uint64_t next;
	const int err = find_retained(r, topic, reader->sequence, &next);

	if (err)
		return err;
	if (reader->sequence < topic->begin || is_lost_before(reader, next))
		reader->sequence = next;
	return 0;
}

void event_put_lost(struct json_writer *out, uint64_t after, uint64_t oldest)
{
	struct tally_errmsg msg;

	if (oldest == EVENT_BEFORE_FIRST)
		(void)tally_fail(&msg, TALLY_ERANGE,
		    "the topic was deleted, so any events after %" PRIu64
		    " are no longer retained",
		    after);
	else
		(void)tally_fail(&msg, TALLY_ERANGE,
		    "events were missed: those after %" PRIu64
		    " and up to %" PRIu64 " are no longer retained",
		    after, oldest);
	json_u64(out, "sequence", after);
	json_u64(out, "oldest", oldest);
	json_str(out, "error", msg.text);
}

int event_find_topic(struct request *r, struct query_topic *out)
{
	const int err = check_topic_name(r);

	*out = (struct query_topic){0};
	return err ? err
		   : query_topic(
			 r->view.txn, &r->view.scope, r->args.path, out);
}

/* Get the position at which an existing topic began. If that is unknown, *out
 * is left alone. */
static int find_origin(
    struct request *r, const struct query_topic *topic, uint64_t *out)
{
	const int err = query_first_event(r->view.txn, &r->view.scope,
	    r->args.path, topic->attr.create_revision - 1, out);

	if (err == TALLY_ENOTFOUND)
		*out = topic->begin;
	return err == TALLY_ENOTFOUND || err == TALLY_ERANGE ? 0 : err;
}

int event_seek(struct request *r, const struct query_topic *topic,
    uint64_t from, struct event_reader *out)
{
	*out = (struct event_reader){.sequence = MAX(from, EVENT_BEFORE_FIRST)};
	if (from > MAX(topic->end, EVENT_BEFORE_FIRST))
		return request_fail(r, TALLY_ERANGE,
		    "event %" PRIu64
		    " does not exist yet; the newest is %" PRIu64
		    ", so the topic may have been deleted",
		    from, topic->end);
	if (!topic->end || from >= topic->begin)
		return 0;
	if (from == EVENT_BEFORE_FIRST)
		return find_origin(r, topic, &out->sequence);
	if (from)
		return query_event_position(
		    r->view.txn, &r->view.scope, r->args.path, &out->sequence);
	*out = (struct event_reader){topic->begin, topic->end};
	return 0;
}

static int on_topic(
    struct tally_bytes name, const struct tally_attr *attr, void *arg)
{
	struct event_walk *w = arg;
	struct request *r = w->request;
	struct query_topic topic;
	int err = query_topic(r->view.txn, &r->view.scope, name, &topic);

	if (err || !w->left--)
		return err ? err : TALLY_EINTR;
	json_object(&r->json, NULL);
	json_bytes(&r->json, "topic", name);
	json_u64(&r->json, "events", topic.events);
	json_u64(&r->json, "bytes", topic.end - topic.begin);
	json_u64(&r->json, "oldest", topic.begin);
	json_u64(&r->json, "newest", topic.end);
	json_time(&r->json, "emitted_at", attr->mtime_ns);
	json_end(&r->json);
	return r->out.err;
}

static int list_topics(struct request *r, const struct events_args *a)
{
	const struct conf *conf = r->host->opts.conf;
	struct event_walk w = {
	    .request = r, .left = page_size(a->limit, EVENTS_MAX, EVENTS_MAX)};

	if (a->has_from)
		return request_reject(r, "from", "\"topic\"");
	json_object(reply_begin(r), "retention");
	json_u64(&r->json, "max_count", conf->events.max_count);
	json_u64(&r->json, "max_bytes", conf->events.max_bytes);
	json_u64(&r->json, "max_age_s", conf->events.max_age_s);
	json_end(&r->json);
	json_array(&r->json, "topics");
	return query_list(r->view.txn, &r->view.scope, tally_bytes(NULL, 0),
	    a->after, on_topic, &w);
}

static int list_events(struct request *r, const struct events_args *a)
{
	struct query_topic topic;
	struct event_reader reader;
	uint64_t after;
	const int found = event_find_topic(r, &topic);
	int err = found == TALLY_ENOTFOUND ? 0 : found;

	if (!err)
		err = event_seek(r, &topic, a->from, &reader);
	if (err || found)
		return err ? err : found;
	after = reader.sequence;
	err = event_skip_lost(r, &topic, &reader);
	if (err)
		return err;
	json_bytes(reply_begin(r), "topic", a->topic);
	json_u64(&r->json, "oldest", topic.begin);
	json_u64(&r->json, "newest", topic.end);
	if (reader.sequence != after) {
		json_object(&r->json, "lost");
		event_put_lost(&r->json, after, reader.sequence);
		json_end(&r->json);
	}
	json_array(&r->json, "events");
	return event_put(r, &topic, &reader,
	    page_size(a->limit, EVENTS_DEFAULT, EVENTS_MAX));
}

int handle_events(struct request *r, const struct events_args *a)
{
	int err = a->has_topic ? list_events(r, a) : list_topics(r, a);

	if (err && err != TALLY_EINTR)
		return err;
	return reply_page(r, err != 0);
}

/* --- A topic as a file */

struct byte_walk {
	struct tally_buf *out;
	uint64_t position;
	size_t left;
};

static int on_bytes(uint64_t begin, const struct entry *block, void *arg)
{
	struct byte_walk *w = arg;
	const uint64_t skip = w->position > begin ? w->position - begin : 0;
	size_t len;

	if (skip >= block->value.len)
		return 0;
	if (begin > w->position) /* the bytes of a response are contiguous */
		return TALLY_EINTR;
	len = MIN(block->value.len - skip, w->left);
	tally_buf_put(w->out, block->value.p + skip, len);
	w->left -= len;
	w->position = begin + skip + len;
	return w->left ? w->out->err : TALLY_EINTR;
}

int handle_fs_topic(struct request *r, const struct fs_topic_args *a)
{
	struct byte_walk w = {
	    .out = &r->out, .left = MIN(a->size, RAW_BYTES_MAX)};
	struct query_topic topic;
	int err = a->size ? request_access(r, a->path, QUERY_READ) : 0;

	if (!err)
		err = event_find_topic(r, &topic);
	if (!err)
		err = find_retained(r, &topic, a->offset, &w.position);
	if (err)
		return err;
	tally_attr_put(&topic.attr, &r->out);
	tally_buf_le64(&r->out, topic.begin);
	tally_buf_le64(&r->out, topic.end);
	tally_buf_le64(&r->out, w.position);
	if (w.left)
		err = query_events(r->view.txn, &r->view.scope, a->path,
		    w.position, on_bytes, &w);
	return err && err != TALLY_EINTR ? err : reply_send(r, 200, REPLY_RAW);
}
