// SPDX-License-Identifier: Apache-2.0
//
// Sessions, line by line, and what is kept for each user. What a verb does is
// in ctl_verb.c.
#include <config.h>

#include "fs/virtual/ctl.h"
#include "fs/virtual/ctl_priv.h"

#include <cjson/cJSON.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "fs/core/invalidator.h"
#include "fs/util/line.h"
#include "fs/rpc/remote.h"
#include "wire/text.h"

struct ctl_user {
	uint32_t uid;
	bool known;
	tally_msec used_ms;
	char error[1024];
	struct ctl_kept {
		char *text[CTL_KEPT]; /* a ring */
		size_t next;
	} kept[CTL_VERBS];
};

struct ctl {
	pthread_mutex_t lock;
	struct ctl_user users[CTL_USERS_MAX];
};

struct ctl_session {
	const struct ctl_verb *verb;
	int32_t pid; /* who opened it */
	bool readable;
	pthread_mutex_t run; /* one line at a time; of what follows */
	struct line line;
	struct tally_buf refused; /* a line that failed in a longer write */
	int refused_err;
	pthread_mutex_t lock; /* of the answers */
	struct tally_buf answers;
};

struct ctl *ctl_new(void)
{
	struct ctl *ctl = tally_alloc(sizeof(*ctl));

	(void)pthread_mutex_init(&ctl->lock, NULL);
	return ctl;
}

static void ctl_user_fini(struct ctl_user *u)
{
	for (size_t v = 0; v < CTL_VERBS; v++)
		for (size_t i = 0; i < CTL_KEPT; i++)
			free(u->kept[v].text[i]);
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

/* What is kept for uid; with add, in the place of who came least lately. */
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
	oldest->used_ms = tally_clock_mono_ms();
	return oldest;
}

void ctl_note(struct fs *fs, const struct caller *c, const char *what,
    const char *name, int err)
{
	const char *text = c->msg.text[0] ? c->msg.text : tally_err_text(err);
	struct ctl *ctl = fs->ctl;
	struct ctl_user *u;
	char when[32];

	tally_clock_rfc3339(tally_clock_real_ns(), when);
	(void)pthread_mutex_lock(&ctl->lock);
	u = ctl_user(ctl, c->uid, true);
	(void)snprintf(u->error, sizeof(u->error), "%s %s%s%s: %s (%s)", when,
	    what, name ? " " : "", name ? name : "", text, tally_err_name(err));
	for (char *p = u->error; *p; p++) /* one line, whatever the name is */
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

void ctl_usage(struct fs *fs, const struct tree_row *row, uint32_t uid,
    struct tally_buf *out)
{
	const struct ctl_verb *verb = ctl_verb_find(row);
	struct ctl *ctl = fs->ctl;
	struct ctl_user *u;

	tally_buf_str(out, verb->usage);
	(void)pthread_mutex_lock(&ctl->lock);
	u = ctl_user(ctl, uid, false);
	for (size_t i = 0; u && i < CTL_KEPT; i++) {
		const struct ctl_kept *k = &u->kept[verb->index];
		const char *text = k->text[(k->next + i) % CTL_KEPT];

		if (text)
			tally_buf_printf(out, "%s\n", text);
	}
	(void)pthread_mutex_unlock(&ctl->lock);
}

static void ctl_keep(struct fs *fs, uint32_t uid, const struct ctl_verb *verb,
    const struct tally_buf *answer)
{
	static const char omitted[] =
	    "{\"note\":\"an answer too long to keep\"}";
	struct ctl *ctl = fs->ctl;
	struct ctl_kept *k;
	char **slot;

	(void)pthread_mutex_lock(&ctl->lock);
	k = &ctl_user(ctl, uid, true)->kept[verb->index];
	slot = &k->text[k->next++ % CTL_KEPT];
	free(*slot);
	*slot = answer->len <= CTL_KEPT_MAX
		    ? tally_memdup(answer->p, answer->len)
		    : tally_strdup(omitted);
	(void)pthread_mutex_unlock(&ctl->lock);
}

struct ctl_session *ctl_session_new(
    struct fs *fs, const struct tree_row *row, int32_t pid, bool readable)
{
	struct ctl_session *s = tally_alloc(sizeof(*s));

	s->verb = ctl_verb_find(row);
	s->pid = pid;
	s->readable = readable;
	(void)pthread_mutex_init(&s->run, NULL);
	(void)pthread_mutex_init(&s->lock, NULL);
	line_init(&s->line, remote_max_value(fs->remote) + CTL_LINE_EXTRA);
	tally_buf_init(&s->refused, SIZE_MAX);
	tally_buf_init(&s->answers, CTL_UNREAD_MAX);
	return s;
}

void ctl_session_free(struct ctl_session *s)
{
	if (!s)
		return;
	line_fini(&s->line);
	tally_buf_fini(&s->refused);
	tally_buf_fini(&s->answers);
	(void)pthread_mutex_destroy(&s->run);
	(void)pthread_mutex_destroy(&s->lock);
	free(s);
}

/* An answer for who reads back; when nobody does, the oldest go. */
static void ctl_answer(struct ctl_session *s, const struct tally_buf *answer)
{
	struct tally_buf *b = &s->answers;

	if (!s->readable || answer->len + 1 > CTL_UNREAD_MAX)
		return;
	(void)pthread_mutex_lock(&s->lock);
	while (b->len && b->len + answer->len + 1 > CTL_UNREAD_MAX) {
		uint8_t *nl = memchr(b->p, '\n', b->len);

		tally_buf_drop(b, nl ? (size_t)(nl - b->p) + 1 : b->len);
	}
	tally_buf_put(b, answer->p, answer->len);
	tally_buf_u8(b, '\n');
	if (b->err) /* no memory: better no answers than half a one */
		tally_buf_reset(b);
	(void)pthread_mutex_unlock(&s->lock);
}

/* The error table's body, when the daemon gave none. */
static void ctl_put_error(
    const struct caller *c, int err, struct tally_buf *answer)
{
	const char *text = c->msg.text[0] ? c->msg.text : tally_err_text(err);

	tally_buf_reset(answer);
	tally_buf_str(answer, "{");
	tally_json_member(answer, "error", tally_bytes_str(text));
	tally_buf_printf(answer, ",\"code\":\"%s\"}", tally_err_name(err));
}

/* An answer is one line. */
static void ctl_one_line(struct tally_buf *answer)
{
	while (answer->len && answer->p[answer->len - 1] == '\n')
		answer->len--;
	if (!answer->len || !memchr(answer->p, '\n', answer->len))
		return;
	tally_buf_u8(answer, 0);
	if (!answer->err) {
		cJSON_Minify((char *)answer->p);
		answer->len = strlen((const char *)answer->p);
	}
}

static int ctl_run(struct fs *fs, struct caller *c, struct ctl_session *s,
    struct tally_bytes line)
{
	struct tally_buf answer;
	int err;

	line = line_trim(line);
	if (!line.len && !s->verb->may_be_empty)
		return 0;
	c->msg.text[0] = '\0';
	tally_buf_init(&answer, REMOTE_ANSWER_MAX);
	err = s->verb->run(fs, c, s->verb, line, &answer);
	if (!err) /* who asked for it is to see it at once */
		(void)invalidator_catch_up(fs, c);
	ctl_one_line(&answer);
	if (answer.err || (err && (!answer.len || *answer.p != '{')))
		ctl_put_error(c, err ? err : answer.err, &answer);
	ctl_answer(s, &answer);
	ctl_keep(fs, c->uid, s->verb, &answer);
	if (err)
		ctl_note(fs, c, s->verb->path, NULL, err);
	tally_buf_fini(&answer);
	return err;
}

/* A line that cannot be taken in. */
static int ctl_refuse(
    struct fs *fs, struct caller *c, struct ctl_session *s, enum line_what what)
{
	int err = what == LINE_NOMEM ? TALLY_ENOMEM : TALLY_EMSGSIZE;
	struct tally_buf answer;

	if (err == TALLY_EMSGSIZE)
		(void)tally_fail(&c->msg, err,
		    "a command is at most %zu bytes long", s->line.max);
	tally_buf_init(&answer, CTL_KEPT_MAX);
	ctl_put_error(c, err, &answer);
	ctl_answer(s, &answer);
	ctl_note(fs, c, s->verb->path, NULL, err);
	tally_buf_fini(&answer);
	return err;
}

/* The kernel cuts a long write(2) into several requests, and a failure in a
 * later one is a short count: the caller then sends the same bytes again and
 * must meet the same failure, but nothing may run twice. */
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

/* The next line of *rest. *out_bytes is what it takes of *rest, which moves
 * behind it; *out_none: there is no whole one. */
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

/* Run lines of body until one fails; *out_done is where the failed one begins,
 * and 0 if it is the first. */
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
		return true; /* by another thread, which will say */
	began = line_began(&s->line);
	(void)pthread_mutex_unlock(&s->run);
	return began;
}

void ctl_read(struct ctl_session *s, size_t len, struct tally_buf *out)
{
	(void)pthread_mutex_lock(&s->lock);
	if (len > s->answers.len)
		len = s->answers.len;
	tally_buf_put(out, s->answers.p, len);
	tally_buf_drop(&s->answers, len);
	(void)pthread_mutex_unlock(&s->lock);
}

/* The rest without a line end. */
static int ctl_finish(struct fs *fs, struct caller *c, struct ctl_session *s)
{
	struct tally_bytes line;
	int err = 0;

	if (pthread_mutex_trylock(&s->run))
		return 0; /* a command is running: it is not the end yet */
	if (line_last(&s->line, &line))
		err = ctl_run(fs, c, s, line);
	(void)pthread_mutex_unlock(&s->run);
	return err;
}

int ctl_flush(struct fs *fs, struct caller *c, struct ctl_session *s)
{
	return caller_same(s->pid, c->pid) ? ctl_finish(fs, c, s) : 0;
}

void ctl_release(struct fs *fs, struct caller *c, struct ctl_session *s)
{
	int err = ctl_finish(fs, c, s);

	if (err)
		tally_log(TALLY_LOG_WARN, "a command failed after its close",
		    F_STR("command", s->verb->path), F_ERR(err),
		    F_STR("text", c->msg.text), F_END);
}
