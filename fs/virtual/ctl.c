// SPDX-License-Identifier: Apache-2.0
/* Control file sessions, and the per-user response history. */
#include <config.h>

#include "fs/virtual/ctl.h"
#include "fs/virtual/ctl_command.h"

#include <cjson/cJSON.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/json_writer.h"
#include "base/mem.h"
#include "fs/core/attr_cache.h"
#include "fs/util/line.h"
#include "fs/rpc/remote.h"

struct ctl_user {
	uint32_t uid;
	bool known;
	tally_msec used_ms;
	char error[1024];
	tally_nsec error_ns;
	struct ctl_history {
		char *text[CTL_HISTORY]; /* ring buffer */
		size_t next;
		tally_nsec mtime_ns;
	} * history; /* one for each operation */
};

struct ctl {
	pthread_mutex_t lock;
	struct ctl_user users[CTL_USERS_MAX];
};

struct ctl_session {
	const struct op *op;
	bool readable;
	pthread_mutex_t run; /* serializes commands; protects the next three */
	struct line line;
	struct tally_buf refused; /* a line that failed in a longer write */
	int refused_err;
	pthread_mutex_t lock; /* protects responses */
	struct tally_buf responses;
};

struct ctl *ctl_new(void)
{
	struct ctl *ctl = tally_alloc(sizeof(*ctl));

	(void)pthread_mutex_init(&ctl->lock, NULL);
	return ctl;
}

static void ctl_user_fini(struct ctl_user *u)
{
	for (size_t v = 0; u->history && v < op_count; v++)
		for (size_t i = 0; i < CTL_HISTORY; i++)
			free(u->history[v].text[i]);
	free(u->history);
	*u = (struct ctl_user){0};
}

void ctl_free(struct ctl *ctl)
{
	if (!ctl)
		return;
	for (size_t i = 0; i < CTL_USERS_MAX; i++)
		ctl_user_fini(&ctl->users[i]);
	(void)pthread_mutex_destroy(&ctl->lock);
	free(ctl);
}

/* Find the state of uid. With add, create it if necessary by evicting the least
 * recently used entry. */
static struct ctl_user *ctl_user(struct ctl *ctl, uint32_t uid, bool add)
{
	struct ctl_user *oldest = &ctl->users[0];

	for (size_t i = 0; i < CTL_USERS_MAX; i++) {
		struct ctl_user *u = &ctl->users[i];

		if (u->known && u->uid == uid) {
			u->used_ms = tally_clock_mono_ms();
			return u;
		}
		if (!u->known ||
		    (oldest->known && u->used_ms < oldest->used_ms))
			oldest = u;
	}
	if (!add)
		return NULL;
	ctl_user_fini(oldest);
	oldest->known = true;
	oldest->uid = uid;
	oldest->history = tally_alloc(op_count * sizeof(*oldest->history));
	oldest->used_ms = tally_clock_mono_ms();
	return oldest;
}

void ctl_record_error(struct fs *fs, const struct caller *c, const char *what,
    const char *name, int err)
{
	const char *text = c->msg.text[0] ? c->msg.text : tally_err_text(err);
	struct ctl *ctl = fs->ctl;
	struct ctl_user *u;
	char when[32];

	tally_clock_rfc3339(tally_clock_real_ns(), when);
	(void)pthread_mutex_lock(&ctl->lock);
	u = ctl_user(ctl, c->uid, true);
	u->error_ns = tally_clock_real_ns();
	(void)snprintf(u->error, sizeof(u->error), "%s %s%s%s: %s (%s)", when,
	    what, name ? " " : "", name ? name : "", text, tally_err_name(err));
	for (char *p = u->error; *p; p++) /* names may contain newlines */
		if ((unsigned char)*p < 0x20)
			*p = '?';
	(void)pthread_mutex_unlock(&ctl->lock);
}

void ctl_last_error(struct fs *fs, uint32_t uid, struct tally_buf *out)
{
	struct ctl *ctl = fs->ctl;
	struct ctl_user *u;

	(void)pthread_mutex_lock(&ctl->lock);
	u = ctl_user(ctl, uid, false);
	if (u && u->error[0])
		tally_buf_printf(out, "%s\n", u->error);
	(void)pthread_mutex_unlock(&ctl->lock);
}

tally_nsec ctl_mtime(struct fs *fs, const struct tree_row *row, uint32_t uid)
{
	struct ctl *ctl = fs->ctl;
	const struct ctl_user *u;
	tally_nsec ns = 0;

	(void)pthread_mutex_lock(&ctl->lock);
	u = ctl_user(ctl, uid, false);
	if (u && row->kind == TREE_CTL)
		ns = u->history[op_find(row->arg) - op_table].mtime_ns;
	else if (u)
		ns = u->error_ns;
	(void)pthread_mutex_unlock(&ctl->lock);
	return ns ? ns : fs->began_ns;
}

/* Append text with every line turned into a comment. */
static void ctl_put_comment(struct tally_buf *out, const char *text)
{
	while (*text) {
		int len = (int)strcspn(text, "\n");

		tally_buf_printf(out, "#%s%.*s\n", len ? " " : "", len, text);
		text += len + (text[len] == '\n');
	}
}

void ctl_usage(struct fs *fs, const struct tree_row *row, uint32_t uid,
    struct tally_buf *out)
{
	const struct op *op = op_find(row->arg);
	struct ctl *ctl = fs->ctl;
	struct tally_buf usage;
	struct ctl_user *u;

	tally_buf_init(&usage, SIZE_MAX);
	ctl_command_usage(op, &usage);
	tally_buf_u8(&usage, 0);
	if (!usage.err)
		ctl_put_comment(out, (const char *)usage.p);
	tally_buf_fini(&usage);
	(void)pthread_mutex_lock(&ctl->lock);
	u = ctl_user(ctl, uid, false);
	for (size_t i = 0; u && i < CTL_HISTORY; i++) {
		const struct ctl_history *k = &u->history[op - op_table];
		const char *text = k->text[(k->next + i) % CTL_HISTORY];

		if (text)
			ctl_put_comment(out, text);
	}
	(void)pthread_mutex_unlock(&ctl->lock);
}

static void ctl_record(struct fs *fs, uint32_t uid, const struct op *op,
    const struct tally_buf *response)
{
	static const char omitted[] =
	    "{\"note\":\"response too long for the history\"}";
	struct ctl *ctl = fs->ctl;
	struct ctl_history *k;
	char **slot;

	(void)pthread_mutex_lock(&ctl->lock);
	k = &ctl_user(ctl, uid, true)->history[op - op_table];
	slot = &k->text[k->next++ % CTL_HISTORY];
	k->mtime_ns = tally_clock_real_ns();
	free(*slot);
	*slot = response->len <= CTL_HISTORY_MAX
		    ? tally_memdup(response->p, response->len)
		    : tally_strdup(omitted);
	(void)pthread_mutex_unlock(&ctl->lock);
}

struct ctl_session *ctl_session_new(
    struct fs *fs, const struct tree_row *row, bool readable)
{
	struct ctl_session *s = tally_alloc(sizeof(*s));

	s->op = op_find(row->arg);
	s->readable = readable;
	(void)pthread_mutex_init(&s->run, NULL);
	(void)pthread_mutex_init(&s->lock, NULL);
	line_init(&s->line, remote_max_value(fs->remote) + CTL_LINE_EXTRA);
	tally_buf_init(&s->refused, SIZE_MAX);
	tally_buf_init(&s->responses, CTL_UNREAD_MAX);
	return s;
}

void ctl_session_free(struct ctl_session *s)
{
	if (!s)
		return;
	line_fini(&s->line);
	tally_buf_fini(&s->refused);
	tally_buf_fini(&s->responses);
	(void)pthread_mutex_destroy(&s->run);
	(void)pthread_mutex_destroy(&s->lock);
	free(s);
}

/* Queue a response for read(2), dropping the oldest ones if the queue is
 * full. */
static void ctl_queue_response(
    struct ctl_session *s, const struct tally_buf *response)
{
	struct tally_buf *b = &s->responses;

	if (!s->readable || response->len + 1 > CTL_UNREAD_MAX)
		return;
	(void)pthread_mutex_lock(&s->lock);
	while (b->len && b->len + response->len + 1 > CTL_UNREAD_MAX) {
		uint8_t *nl = memchr(b->p, '\n', b->len);

		tally_buf_drop(b, nl ? (size_t)(nl - b->p) + 1 : b->len);
	}
	tally_buf_put(b, response->p, response->len);
	tally_buf_u8(b, '\n');
	if (b->err) /* never expose a partial response */
		tally_buf_reset(b);
	(void)pthread_mutex_unlock(&s->lock);
}

/* Format a local error like an error response from the daemon. */
static void ctl_put_error(
    const struct caller *c, int err, struct tally_buf *response)
{
	const char *text = c->msg.text[0] ? c->msg.text : tally_err_text(err);
	struct json_writer w;

	tally_buf_reset(response);
	json_begin(&w, response);
	json_str(&w, "error", text);
	json_str(&w, "code", tally_err_name(err));
	json_end(&w);
}

/* Reduce a JSON response to one line. */
static void ctl_one_line(struct tally_buf *response)
{
	while (response->len && response->p[response->len - 1] == '\n')
		response->len--;
	if (!response->len || !memchr(response->p, '\n', response->len))
		return;
	tally_buf_u8(response, 0);
	if (!response->err) {
		cJSON_Minify((char *)response->p);
		response->len = strlen((const char *)response->p);
	}
}

static int ctl_run(struct fs *fs, struct caller *c, struct ctl_session *s,
    struct tally_bytes line)
{
	struct tally_buf response;
	int err;

	line = line_trim(line);
	if (line.len ? *line.p == '#' : !ctl_command_may_be_empty(s->op))
		return 0;
	c->msg.text[0] = '\0';
	tally_buf_init(&response, REMOTE_ANSWER_MAX);
	if (s->op->returns_secret && !s->readable)
		err = tally_fail(&c->msg, TALLY_EINVAL,
		    "the response is a secret that can be read only from the "
		    "same descriptor; open the file with `exec 3<>%s`",
		    s->op->ctl);
	else
		err = ctl_command_run(fs, c, s->op, line, &response);
	if (!err) /* make the change visible before write(2) returns */
		(void)attr_cache_catch_up(fs, c);
	ctl_one_line(&response);
	if (response.err || (err && (!response.len || *response.p != '{')))
		ctl_put_error(c, err ? err : response.err, &response);
	ctl_queue_response(s, &response);
	if (err || !s->op->returns_secret)
		ctl_record(fs, c->uid, s->op, &response);
	if (err)
		ctl_record_error(fs, c, s->op->ctl, NULL, err);
	tally_buf_fini(&response);
	return err;
}

/* Report a line that could not be buffered. */
static int ctl_refuse(
    struct fs *fs, struct caller *c, struct ctl_session *s, enum line_what what)
{
	int err = what == LINE_NOMEM ? TALLY_ENOMEM : TALLY_EMSGSIZE;
	struct tally_buf response;

	if (err == TALLY_EMSGSIZE)
		(void)tally_fail(&c->msg, err,
		    "command is longer than %zu bytes", s->line.max);
	tally_buf_init(&response, CTL_HISTORY_MAX);
	ctl_put_error(c, err, &response);
	ctl_queue_response(s, &response);
	ctl_record_error(fs, c, s->op->ctl, NULL, err);
	tally_buf_fini(&response);
	return err;
}

/* A failure after the start of a write(2) is reported as a short count, so the
 * caller writes the failed line again. Detect that retry and return the same
 * error without running the command twice. */
static bool ctl_was_refused(
    struct ctl_session *s, struct tally_bytes bytes, int *out_err)
{
	bool same = s->refused_err &&
		    tally_bytes_eq(bytes, tally_buf_bytes(&s->refused));

	*out_err = same ? s->refused_err : 0;
	s->refused_err = 0;
	tally_buf_fini(&s->refused);
	return same;
}

static void ctl_remember_refused(
    struct ctl_session *s, struct tally_bytes bytes, int err)
{
	tally_buf_reset(&s->refused);
	tally_buf_put(&s->refused, bytes.p, bytes.len);
	s->refused_err = s->refused.err ? 0 : err;
}

/* Consume and run the next line of *rest. *out_bytes receives the consumed
 * bytes; *out_none is set if there was no complete line. */
static int ctl_write_line(struct fs *fs, struct caller *c,
    struct ctl_session *s, struct tally_bytes *rest,
    struct tally_bytes *out_bytes, bool *out_none)
{
	struct tally_bytes before = *rest, line;
	enum line_what what = line_next(&s->line, rest, &line);

	*out_bytes = tally_bytes(before.p, before.len - rest->len);
	*out_none = what == LINE_NONE;
	if (what == LINE_NONE)
		return 0;
	if (what != LINE_READY)
		return ctl_refuse(fs, c, s, what);
	return ctl_run(fs, c, s, line);
}

/* Run lines until one fails. *out_done receives the offset of the failed line,
 * or body.len. */
static int ctl_write_lines(struct fs *fs, struct caller *c,
    struct ctl_session *s, struct tally_bytes body, size_t *out_done)
{
	const uint8_t *nl = body.len ? memchr(body.p, '\n', body.len) : NULL;
	struct tally_bytes rest = body, bytes;
	bool began = line_began(&s->line); /* in an earlier write */
	bool none = false;
	int err;

	bytes = body;
	if (nl)
		bytes.len = (size_t)(nl - body.p) + 1;
	*out_done = 0;
	if (ctl_was_refused(s, bytes, &err))
		return err;
	for (;;) {
		err = ctl_write_line(fs, c, s, &rest, &bytes, &none);
		if (none)
			*out_done = body.len;
		if (none || err)
			break;
		*out_done = body.len - rest.len;
	}
	if (err && (*out_done || began))
		ctl_remember_refused(s, bytes, err);
	return *out_done ? 0 : err;
}

int ctl_write(struct fs *fs, struct caller *c, struct ctl_session *s,
    struct tally_bytes body, size_t *out_done)
{
	int err;

	(void)pthread_mutex_lock(&s->run);
	line_limit(&s->line, remote_max_value(fs->remote) + CTL_LINE_EXTRA);
	err = ctl_write_lines(fs, c, s, body, out_done);
	(void)pthread_mutex_unlock(&s->run);
	return err;
}

bool ctl_began(struct ctl_session *s)
{
	bool began;

	if (pthread_mutex_trylock(&s->run))
		return true; /* another thread is writing */
	began = line_began(&s->line);
	(void)pthread_mutex_unlock(&s->run);
	return began;
}

void ctl_read(struct ctl_session *s, size_t len, struct tally_buf *out)
{
	(void)pthread_mutex_lock(&s->lock);
	if (len > s->responses.len)
		len = s->responses.len;
	tally_buf_put(out, s->responses.p, len);
	tally_buf_drop(&s->responses, len);
	(void)pthread_mutex_unlock(&s->lock);
}

int ctl_flush(struct fs *fs, struct caller *c, struct ctl_session *s)
{
	struct tally_bytes line;
	int err = 0;

	if (pthread_mutex_trylock(&s->run))
		return 0; /* a write is still in progress */
	if (line_last(&s->line, &line))
		err = ctl_run(fs, c, s, line);
	(void)pthread_mutex_unlock(&s->run);
	return err;
}
