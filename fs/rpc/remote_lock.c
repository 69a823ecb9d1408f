// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/rpc/remote_lock.h"
#include "fs/rpc/remote_priv.h"

#include <cjson/cJSON.h>
#include <string.h>

#include "base/json_reader.h"
#include "fs/rpc/target.h"

enum { LOCK_GRACE_MS = 2000 };

/* For an API key, the daemon needs the file's path to check the tenant and the
 * prefix. "at" yields the present one; a removal records the last. */
static void lock_target(struct remote_target *t, const char *op_name,
    const struct remote_lock *l, bool by_path)
{
	remote_target_init(t, op_name, NULL);
	remote_target_option(t, "session", l->session);
	remote_target_option(t, "ino", l->ino);
	remote_target_option(t, "at", by_path && !l->is_removed ? l->ino : 0);
	if (by_path && l->space)
		remote_target_text(t, "space", l->space);
	remote_target_option(t, "owner", l->owner);
	remote_target_option(t, "posix", l->kind == LOCK_POSIX);
	remote_target_option(t, "shared", l->shared);
	if (l->kind == LOCK_POSIX) {
		remote_target_option(t, "start", l->start);
		/* Omitting a 0 would mean the whole file. */
		remote_target_u64(t, "end", l->end);
	}
	remote_target_option(t, "wait", l->wait);
	remote_target_option(t, "reclaim", l->reclaim);
	remote_target_option(t, "pid", l->pid);
	if (*l->holder.user)
		remote_target_text(t, "user", l->holder.user);
	if (*l->holder.command)
		remote_target_text(t, "command", l->holder.command);
}

/* Send a request, and finalize t. On success, the caller deletes the JSON
 * object *out. */
static int lock_run(struct remote *r, struct caller *c, struct remote_target *t,
    struct tally_request *call, cJSON **out)
{
	struct tally_response a;
	cJSON *json = NULL;
	int err;

	remote_answer_init(&a);
	remote_target_apply(t, call);
	err = remote_run(r, c, call, &a);
	remote_target_fini(t);
	if (!err) {
		json = json_parse(&a.body);
		if (!cJSON_IsObject(json))
			err = tally_fail(&c->msg, TALLY_EIO,
			    "invalid lock response from the daemon; "
			    "check that tallyfs and tallyd have the same version");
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

int remote_session_open(struct remote *r, struct caller *c, unsigned lease_s,
    const char *name, uint64_t *out)
{
	struct tally_request call = {0};
	struct remote_target t;
	cJSON *json = NULL;
	int err;

	remote_target_init(&t, "lock_open", NULL);
	remote_target_u64(&t, "ttl", lease_s);
	remote_target_text(&t, "name", name);
	err = lock_run(r, c, &t, &call, &json);
	if (!err) {
		*out = json_get_u64(json, "session");
		err = *out ? 0 : TALLY_EIO;
	}
	cJSON_Delete(json);
	return err;
}

static int lock_session_call(struct remote *r, struct caller *c,
    const char *op_name, uint64_t session, uint64_t changes,
    unsigned deadline_ms)
{
	struct tally_request call = {.deadline_ms = deadline_ms};
	struct remote_target t;
	cJSON *json = NULL;
	int err;

	remote_target_init(&t, op_name, NULL);
	remote_target_u64(&t, "session", session);
	remote_target_option(&t, "changes", changes);
	err = lock_run(r, c, &t, &call, &json);
	cJSON_Delete(json);
	return lock_session_error(err);
}

int remote_session_renew(struct remote *r, struct caller *c, uint64_t session,
    uint64_t changes, unsigned deadline_ms)
{
	return lock_session_call(
	    r, c, "lock_renew", session, changes, deadline_ms);
}

int remote_session_close(
    struct remote *r, struct caller *c, uint64_t session, unsigned deadline_ms)
{
	return lock_session_call(r, c, "lock_release", session, 0, deadline_ms);
}

bool remote_lock_fall_back(struct remote *r, struct remote_lock *l, int err)
{
	if (err != TALLY_ESTALE || !remote_has_key(r) || l->is_removed)
		return false;
	l->is_removed = true;
	return true;
}

/* The daemon refuses a removed file once it has forgotten the path. */
static int lock_file_error(const struct remote_lock *l, int err)
{
	return l->is_removed && err == TALLY_EPERM ? TALLY_ESTALE : err;
}

static int lock_send(struct remote *r, struct caller *c,
    const struct remote_lock *l, bool is_unlock, bool *out_granted)
{
	struct tally_request call = {
	    .idempotency = l->idempotency, .deadline_ms = l->deadline_ms};
	struct remote_target t;
	cJSON *json = NULL;
	int err;

	lock_target(&t, is_unlock ? "fs_unlock" : "fs_lock", l,
	    !is_unlock && remote_has_key(r));
	err = lock_run(r, c, &t, &call, &json);
	if (!err && !is_unlock)
		*out_granted = json_get_u64(json, "fence") != 0;
	cJSON_Delete(json);
	return lock_session_error(err);
}

int remote_lock(struct remote *r, struct caller *c, const struct remote_lock *l,
    bool *out_granted)
{
	return lock_file_error(l, lock_send(r, c, l, false, out_granted));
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
	struct tally_request call = {.is_read = true};
	const cJSON *first;
	struct remote_target t;
	cJSON *json = NULL;
	int err;

	lock_target(&t, "fs_lock_test", l, remote_has_key(r));
	err = lock_run(r, c, &t, &call, &json);
	if (!err) {
		first = cJSON_GetArrayItem(
		    cJSON_GetObjectItemCaseSensitive(json, "locks"), 0);
		if (first)
			lock_entry(first, out);
		else
			err = TALLY_ENOTFOUND;
	}
	cJSON_Delete(json);
	return lock_file_error(l, err);
}

int remote_lock_poll(struct remote *r, struct caller *c, struct remote_poll *p)
{
	struct tally_request call = {
	    .is_read = true, .deadline_ms = p->timeout_ms + LOCK_GRACE_MS};
	cJSON *json = NULL;
	const cJSON *i;
	struct remote_target t;
	int err;

	remote_target_init(&t, "lock_wait", NULL);
	remote_target_u64(&t, "session", p->session);
	remote_target_u64(&t, "seen", p->seen);
	remote_target_u64(&t, "timeout_ms", p->timeout_ms);
	err = lock_run(r, c, &t, &call, &json);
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
