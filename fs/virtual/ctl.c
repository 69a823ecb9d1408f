// SPDX-License-Identifier: Apache-2.0
/* Control file sessions, and the per-user response history.
 *
 * A write must carry the result of its commands, because shells ignore
 * close(2), but it may end in the middle of one. What follows its last complete
 * command is therefore one of three things:
 *
 *   - A whole command, as in sysfs, if the write is short and has no newline.
 *   - A fragment, if the write has the size of a full buffer. It is held for
 *     the next write, and never runs by itself.
 *   - Otherwise it could be either, and the write fails before anything runs.
 *
 * Writers carry on after an error: stdio with its next buffer, bash with its
 * next line, Python with the same bytes again. Unless the write that failed
 * ended with its only command, all later writes to the descriptor fail too. */
#include <config.h>

#include "fs/virtual/ctl.h"
#include "fs/virtual/ctl_command.h"

#include <cjson/cJSON.h>
#include <ctype.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/json_writer.h"
#include "base/mem.h"
#include "fs/core/barrier.h"
#include "fs/util/line.h"
#include "fs/rpc/remote.h"

enum {
	BLOCK_BYTES = 512,      /* dd; busybox tee writes two */
	PAGE_BYTES = 4096,      /* stdio, pipes and sendfile write multiples */
	PAGE_SLACK_BYTES = 128, /* Python ends a buffer between two strings */
	/* The kernel and Python cut this much or more at any byte. */
	SPLIT_BYTES = FS_IO_BLOCK - 4 * PAGE_BYTES,
};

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
	struct tally_buf held; /* the start of a command */
	bool lacks_newline;    /* the last command ran without one */
	int error;             /* of every further write */
	pthread_mutex_t lock;  /* protects responses */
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

/* Whether the daemon refused a user whose groups the mount could not name. */
static bool ctl_lacked_groups(const struct caller *c, int err)
{
	if (err != TALLY_EACCES && err != TALLY_EPERM)
		return false;
	return c->identity == CALLER_USER && c->uid != 0 && !c->groups;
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
	(void)snprintf(u->error, sizeof(u->error), "%s %s%s%s: %s%s (%s)", when,
	    what, name ? " " : "", name ? name : "", text,
	    ctl_lacked_groups(c, err) ? CALLER_GROUPS_UNKNOWN : "",
	    tally_err_name(err));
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
	struct tally_buf usage = tally_buf(SIZE_MAX);
	struct ctl_user *u;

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

struct ctl_session *ctl_session_new(const struct tree_row *row, bool readable)
{
	struct ctl_session *s = tally_alloc(sizeof(*s));

	s->op = op_find(row->arg);
	s->readable = readable;
	(void)pthread_mutex_init(&s->run, NULL);
	(void)pthread_mutex_init(&s->lock, NULL);
	tally_buf_init(&s->held, SIZE_MAX);
	tally_buf_init(&s->responses, CTL_UNREAD_MAX);
	return s;
}

void ctl_session_free(struct ctl_session *s)
{
	if (!s)
		return;
	tally_buf_fini(&s->held);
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
	struct tally_buf response = tally_buf(REMOTE_ANSWER_MAX);
	int err;

	line = line_trim(line);
	if (line.len ? *line.p == '#' : !ctl_command_may_be_empty(s->op))
		return 0;
	c->msg.text[0] = '\0';
	if (s->op->returns_secret && !s->readable)
		err = tally_fail(&c->msg, TALLY_EINVAL,
		    "the response is a secret that can be read only from the same descriptor; "
		    "open the file with `exec 3<>%s`",
		    s->op->ctl);
	else
		err = ctl_command_run(fs, c, s->op, line, &response);
	if (!err) /* make the change visible before write(2) returns */
		barrier_reach(
		    fs, c, SPACE_KEYS, remote_seen_revision(fs->remote));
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

/* Report input that is not run, for the reason in c->msg. Returns err. */
static int ctl_refuse(
    struct fs *fs, struct caller *c, struct ctl_session *s, int err)
{
	struct tally_buf response = tally_buf(CTL_HISTORY_MAX);

	ctl_put_error(c, err, &response);
	ctl_queue_response(s, &response);
	ctl_record_error(fs, c, s->op->ctl, NULL, err);
	tally_buf_fini(&response);
	return err;
}

static bool ctl_is_json(struct tally_bytes command)
{
	return tally_bytes_starts(line_trim(command), tally_bytes_str("{"));
}

/* Return true if a write of len bytes looks like a full buffer. is_alone: it is
 * one line of words, and nothing came before it. */
static bool ctl_is_full_buffer(size_t len, bool is_alone)
{
	if (len >= SPLIT_BYTES || len % PAGE_BYTES == 0)
		return true;
	if (is_alone)
		return false;
	return len % BLOCK_BYTES == 0 ||
	       (len > PAGE_BYTES && (len + PAGE_SLACK_BYTES) % PAGE_BYTES <
					2 * PAGE_SLACK_BYTES);
}

/* Return what follows the last complete command in text. */
static struct tally_bytes ctl_skip_commands(struct tally_bytes text)
{
	for (;;) {
		const size_t len = line_command_len(text);

		if (!len)
			return text;
		text = tally_bytes(text.p + len, text.len - len);
	}
}

/* Return true if a write without a final newline may end within a command. */
static bool ctl_may_be_cut(struct tally_bytes body, bool has_complete_command)
{
	/* This writer does terminate its commands. */
	if (has_complete_command)
		return true;
	/* Its buffer may have been full. */
	if (body.len >= PAGE_BYTES || body.len % BLOCK_BYTES == 0)
		return true;
	/* dash writes the words that precede a long one separately. */
	return isblank(body.p[body.len - 1]);
}

/* Classify the end of s->held, to which body has just been added. *out_len
 * receives the length of the commands to run; the rest is a fragment. */
static int ctl_frame(const struct ctl_session *s, struct tally_bytes body,
    size_t *out_len, struct tally_errmsg *msg)
{
	const struct tally_bytes tail =
	    ctl_skip_commands(tally_buf_bytes(&s->held));
	bool is_alone;

	*out_len = s->held.len - tail.len;
	if (!tail.len)
		return 0;
	is_alone = !*out_len && tail.len == body.len && !ctl_is_json(tail);
	/* A writer that omits newlines would never complete a fragment. */
	if (!s->lacks_newline && ctl_is_full_buffer(body.len, is_alone))
		return 0;
	if (ctl_is_json(tail))
		return tally_fail(msg, TALLY_EINVAL,
		    "the JSON object does not end in this write; "
		    "if the shell has split it, use: printf '%%s\\n' \"$json\" | jq -c . >%s",
		    s->op->ctl);
	if (ctl_may_be_cut(body, *out_len > 0))
		return tally_fail(msg, TALLY_EINVAL,
		    "the write may end in the middle of a command; "
		    "end each command with a newline, and give echo one argument: echo \"$key $value\" >%s",
		    s->op->ctl);
	*out_len = s->held.len;
	return 0;
}

/* Run the commands that body completes, until one fails. *out_done receives the
 * offset in body of that command, or body.len. */
static int ctl_run_all(struct fs *fs, struct caller *c, struct ctl_session *s,
    struct tally_bytes body, size_t *out_done)
{
	const size_t max = remote_max_value(fs->remote) + CTL_LINE_EXTRA;
	const size_t before = s->held.len;
	size_t at = 0, end = 0, len = 0;
	int err;

	*out_done = 0;
	tally_buf_put(&s->held, body.p, body.len);
	err = s->held.err ? s->held.err : ctl_frame(s, body, &end, &c->msg);
	if (!err && s->held.len - end > max)
		err = tally_fail(&c->msg, TALLY_EMSGSIZE,
		    "command is longer than %zu bytes", max);
	if (err)
		return s->error = ctl_refuse(fs, c, s, err);
	for (; !err && at < end; at += len) {
		struct tally_bytes command = {s->held.p + at, end - at};
		const bool is_late_newline =
		    s->lacks_newline && *command.p == '\n';

		len = line_command_len(command);
		command.len = len = len ? len : command.len;
		s->lacks_newline = command.p[len - 1] != '\n';
		*out_done = at ? at - before : 0;
		err = is_late_newline ? 0 : ctl_run(fs, c, s, command);
	}
	if (!err)
		*out_done = body.len;
	else if (len < s->held.len || before >= SPLIT_BYTES)
		s->error = err;
	/* A buffered writer, such as Python's,
	 * sends it again when it closes. */
	if (err == TALLY_EUNKNOWN && caller_is_signalled(c))
		s->error = err;
	tally_buf_drop(&s->held, err ? s->held.len : end);
	return err;
}

int ctl_write(struct fs *fs, struct caller *c, struct ctl_session *s,
    struct tally_bytes body, size_t *out_done)
{
	int err;

	*out_done = 0;
	(void)pthread_mutex_lock(&s->run);
	err = s->error ? s->error : ctl_run_all(fs, c, s, body, out_done);
	(void)pthread_mutex_unlock(&s->run);
	return *out_done ? 0 : err;
}

bool ctl_is_midway(struct ctl_session *s)
{
	bool is_midway;

	if (pthread_mutex_trylock(&s->run))
		return true; /* another thread is writing */
	is_midway = s->held.len || s->error;
	(void)pthread_mutex_unlock(&s->run);
	return is_midway;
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
	int err = 0;

	if (pthread_mutex_trylock(&s->run))
		return 0; /* a write is still in progress */
	if (!s->error && line_trim(tally_buf_bytes(&s->held)).len)
		err = s->error = ctl_refuse(fs, c, s,
		    tally_fail(&c->msg, TALLY_EINVAL,
			"the last command is incomplete and was not run; end it with a newline"));
	(void)pthread_mutex_unlock(&s->run);
	return err;
}
