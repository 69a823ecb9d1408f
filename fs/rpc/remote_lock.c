// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/rpc/remote_lock.h"
#include "fs/rpc/remote_priv.h"

#include <cjson/cJSON.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/json_reader.h"
#include "base/json_writer.h"

enum { LOCK_TARGET_MAX = 2048, LOCK_BODY_MAX = 1024, LOCK_GRACE_MS = 2000 };

static void lock_add(struct tally_buf *t, const char *name, uint64_t v)
{
	char text[24];

	if (!v)
		return;
	(void)snprintf(text, sizeof(text), "%" PRIu64, v);
	tally_target_add(t, name, tally_bytes_str(text));
}

/* With by_path, the daemon resolves the inode to its path, which it needs to
 * check an API key's prefix. Without, an unlinked file can be named too. */
static void lock_target(
    struct tally_buf *t, const struct remote_lock *l, bool by_path)
{
	tally_buf_init(t, LOCK_TARGET_MAX);
	tally_buf_str(t, "/db/api/v1/fs/lock");
	lock_add(t, "session", l->session);
	lock_add(t, "ino", l->ino);
	lock_add(t, "at", by_path ? l->ino : 0);
	if (by_path && l->space)
		tally_target_add(t, "space", tally_bytes_str(l->space));
	lock_add(t, "owner", l->owner);
	lock_add(t, "posix", l->kind == LOCK_POSIX);
	lock_add(t, "shared", l->shared);
	if (l->kind == LOCK_POSIX) {
		lock_add(t, "start", l->start);
		lock_add(t, "end", l->end);
		if (!l->end) /* omitting it would mean the whole file */
			tally_target_add(t, "end", tally_bytes_str("0"));
	}
	lock_add(t, "wait", l->wait);
	lock_add(t, "reclaim", l->reclaim);
	lock_add(t, "pid", l->pid);
	tally_buf_u8(t, 0);
}

/* Send a request. On success, the caller deletes the JSON object *out. */
static int lock_run(
    struct remote *r, struct caller *c, struct tally_request *call, cJSON **out)
{
	struct tally_response a;
	cJSON *json = NULL;
	int err;

	remote_answer_init(&a);
	err = remote_run(r, c, call, &a);
	if (!err) {
		json = json_parse(&a.body);
		if (!cJSON_IsObject(json))
			err = tally_fail(&c->msg, TALLY_EIO,
			    "invalid lock response from the daemon; check that "
			    "tallyfs and tallyd have the same version");
	}
	tally_response_fini(&a);
	if (err)
		cJSON_Delete(json);
	else
		*out = json;
	return err;
}

/* The sessions of a tenant end with it. */
static int lock_session_error(int err)
{
	return err == TALLY_ENOTENANT ? TALLY_ESESSION : err;
}

static int lock_post(struct remote *r, struct caller *c, const char *target,
    struct json_writer *body, unsigned deadline_ms, cJSON **out)
{
	struct tally_request call = {
	    .method = "POST", .target = target, .deadline_ms = deadline_ms};

	if (json_finish(body))
		return TALLY_EINVAL;
	call.body = tally_buf_bytes(body->buf);
	return lock_run(r, c, &call, out);
}

int remote_session_open(struct remote *r, struct caller *c, unsigned lease_s,
    const char *name, uint64_t *out)
{
	struct tally_buf body = tally_buf(LOCK_BODY_MAX);
	struct json_writer w;
	cJSON *json = NULL;
	int err;

	json_begin(&w, &body);
	json_u64(&w, "ttl", lease_s);
	json_bytes(&w, "name", tally_bytes_str(name));
	err = lock_post(r, c, "/db/api/v1/lock/open", &w, 0, &json);
	if (!err) {
		*out = json_get_u64(json, "session");
		err = *out ? 0 : TALLY_EIO;
	}
	cJSON_Delete(json);
	tally_buf_fini(&body);
	return err;
}

static int lock_session_call(struct remote *r, struct caller *c,
    const char *target, uint64_t session, uint64_t changes,
    unsigned deadline_ms)
{
	struct tally_buf body = tally_buf(LOCK_BODY_MAX);
	struct json_writer w;
	cJSON *json = NULL;
	int err;

	json_begin(&w, &body);
	json_u64_str(&w, "session", session);
	if (changes)
		json_u64_str(&w, "changes", changes);
	err = lock_post(r, c, target, &w, deadline_ms, &json);
	cJSON_Delete(json);
	tally_buf_fini(&body);
	return lock_session_error(err);
}

int remote_session_renew(struct remote *r, struct caller *c, uint64_t session,
    uint64_t changes, unsigned deadline_ms)
{
	return lock_session_call(
	    r, c, "/db/api/v1/lock/renew", session, changes, deadline_ms);
}

int remote_session_close(
    struct remote *r, struct caller *c, uint64_t session, unsigned deadline_ms)
{
	return lock_session_call(
	    r, c, "/db/api/v1/lock/release", session, 0, deadline_ms);
}

static int lock_send(struct remote *r, struct caller *c,
    const struct remote_lock *l, bool is_unlock, bool *out_granted)
{
	struct tally_request call = {.method = is_unlock ? "DELETE" : "POST",
	    .idempotency = l->idempotency,
	    .deadline_ms = l->deadline_ms};
	struct tally_buf t;
	cJSON *json = NULL;
	int err;

	lock_target(&t, l, !is_unlock && remote_has_key(r));
	call.target = (const char *)t.p;
	err = lock_run(r, c, &call, &json);
	if (!err && !is_unlock)
		*out_granted = json_get_u64(json, "fence") != 0;
	cJSON_Delete(json);
	tally_buf_fini(&t);
	return lock_session_error(err);
}

int remote_lock(struct remote *r, struct caller *c, const struct remote_lock *l,
    bool *out_granted)
{
	return lock_send(r, c, l, false, out_granted);
}

int remote_unlock(
    struct remote *r, struct caller *c, const struct remote_lock *l)
{
	return lock_send(r, c, l, true, NULL);
}

static void lock_entry(const cJSON *o, struct lock_entry *out)
{
	const char *type = json_get_str(o, "type");

	*out = (struct lock_entry){.session = json_get_u64(o, "session"),
	    .owner = json_get_u64(o, "owner"),
	    .start = json_get_u64(o, "start"),
	    .end = json_get_u64(o, "end"),
	    .pid = (uint32_t)json_get_u64(o, "pid"),
	    .type = type && strcmp(type, "shared") == 0 ? LOCK_SHARED
							: LOCK_EXCLUSIVE};
}

int remote_lock_test(struct remote *r, struct caller *c,
    const struct remote_lock *l, struct lock_entry *out)
{
	struct tally_request call = {.method = "GET", .is_read = true};
	const cJSON *first;
	struct tally_buf t;
	cJSON *json = NULL;
	int err;

	lock_target(&t, l, remote_has_key(r));
	call.target = (const char *)t.p;
	err = lock_run(r, c, &call, &json);
	if (!err) {
		first = cJSON_GetArrayItem(
		    cJSON_GetObjectItemCaseSensitive(json, "locks"), 0);
		if (first)
			lock_entry(first, out);
		else
			err = TALLY_ENOTFOUND;
	}
	cJSON_Delete(json);
	tally_buf_fini(&t);
	return err;
}

int remote_lock_poll(struct remote *r, struct caller *c, struct remote_poll *p)
{
	struct tally_request call = {.method = "GET",
	    .is_read = true,
	    .deadline_ms = p->timeout_ms + LOCK_GRACE_MS};
	cJSON *json = NULL;
	const cJSON *i;
	char target[160];
	int err;

	(void)snprintf(target, sizeof(target),
	    "/db/api/v1/lock/wait?session=%" PRIu64 "&seen=%" PRIu64
	    "&timeout_ms=%u",
	    p->session, p->seen, p->timeout_ms);
	call.target = target;
	err = lock_run(r, c, &call, &json);
	if (err)
		return lock_session_error(err);
	p->seen = json_get_u64(json, "seen");
	cJSON_ArrayForEach(i, cJSON_GetObjectItemCaseSensitive(json, "locks"))
	{
		p->on_listed(json_get_u64(i, "wait"),
		    json_get_u64(i, "fence") != 0, p->arg);
	}
	cJSON_Delete(json);
	return 0;
}
