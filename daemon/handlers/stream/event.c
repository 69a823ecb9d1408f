// SPDX-License-Identifier: Apache-2.0
/* Publishing and reading events. An event is a line of text, and its sequence
 * number is the position in the topic at which the line ends. */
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
	uint64_t sequence;
	uint64_t left;
};

static void put_event(
    const struct event_walk *w, struct tally_bytes line, tally_nsec time)
{
	struct json_writer *out = &w->request->json;
	struct tally_bytes rest = line;

	json_object(out, NULL);
	json_bytes(out, "topic", w->request->args.path);
	json_u64(out, "sequence", w->sequence);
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

static int on_block(uint64_t begin, const struct entry *block, void *arg)
{
	struct event_walk *w = arg;
	struct tally_bytes rest = block->value;
	size_t skip =
	    w->sequence > begin ? MIN(w->sequence - begin, rest.len) : 0;

	while (skip && rest.p[skip - 1] != '\n')
		skip--;
	rest = tally_bytes(rest.p + skip, rest.len - skip);
	while (rest.len) {
		const struct tally_bytes line = tally_bytes_cut(&rest, '\n');
		const uint64_t end = begin + block->value.len - rest.len;

		if (end <= w->sequence)
			continue;
		if (!w->left || w->request->out.len > JSON_BYTES_MAX)
			return TALLY_EINTR;
		w->left--;
		w->sequence = end;
		put_event(w, line, block->mtime_ns);
	}
	return w->request->out.err;
}

int event_put(struct request *r, uint64_t *sequence, uint64_t max)
{
	struct event_walk w = {r, *sequence, max};
	int err = query_events(
	    r->view.txn, &r->view.scope, r->args.path, *sequence, on_block, &w);

	*sequence = w.sequence;
	return err;
}

int event_find_topic(struct request *r, uint64_t *from, struct query_topic *out)
{
	int err = check_topic_name(r);

	*out = (struct query_topic){0};
	if (!err)
		err =
		    query_topic(r->view.txn, &r->view.scope, r->args.path, out);
	if (!from)
		return err;
	if ((!err || err == TALLY_ENOTFOUND) && *from > out->end)
		return request_fail(r, TALLY_ERANGE,
		    "event %" PRIu64
		    " does not exist yet; the newest is %" PRIu64
		    ", so the topic may have been deleted",
		    *from, out->end);
	if (err || !*from || *from >= out->begin)
		return err;
	return query_event_position(
	    r->view.txn, &r->view.scope, r->args.path, from);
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
	uint64_t sequence = a->from;
	int err = event_find_topic(r, &sequence, &topic);

	if (err)
		return err;
	if (!a->has_from)
		sequence = topic.begin;
	json_bytes(reply_begin(r), "topic", a->topic);
	json_u64(&r->json, "oldest", topic.begin);
	json_u64(&r->json, "newest", topic.end);
	json_array(&r->json, "events");
	return event_put(
	    r, &sequence, page_size(a->limit, EVENTS_DEFAULT, EVENTS_MAX));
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
		err = event_find_topic(r, NULL, &topic);
	if (err)
		return err;
	w.position = MAX(a->offset, topic.begin);
	tally_attr_put(&topic.attr, &r->out);
	tally_buf_le64(&r->out, topic.begin);
	tally_buf_le64(&r->out, topic.end);
	tally_buf_le64(&r->out, w.position);
	if (w.left)
		err = query_events(r->view.txn, &r->view.scope, a->path,
		    w.position, on_bytes, &w);
	return err && err != TALLY_EINTR ? err : reply_send(r, 200, REPLY_RAW);
}
