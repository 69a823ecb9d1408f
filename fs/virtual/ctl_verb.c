// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/virtual/ctl_priv.h"

#include <cjson/cJSON.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "fs/util/line.h"
#include "fs/rpc/remote.h"
#include "fs/virtual/render.h"
#include "wire/path.h"
#include "wire/text.h"

enum { CTL_POLL_MS = 20, CTL_POLL_MAX_MS = 500, CTL_TARGET_MAX = 4096 };

/* The idempotency key in a body, so that the request carries it, too. */
static const char *ctl_id(const cJSON *body)
{
	const char *id =
	    cJSON_GetStringValue(cJSON_GetObjectItemCaseSensitive(body, "id"));

	return id && *id && strlen(id) <= 128 ? id : NULL;
}

static int ctl_run_json(struct fs *fs, struct caller *c,
    const struct ctl_verb *v, struct tally_bytes line,
    struct tally_buf *response)
{
	cJSON *json = cJSON_ParseWithLength((const char *)line.p, line.len);
	int err;

	err =
	    remote_post(fs->remote, c, v->route, line, ctl_id(json), response);
	cJSON_Delete(json);
	return err;
}

static int ctl_run_line(struct fs *fs, struct caller *c,
    const struct ctl_verb *v, struct tally_bytes line,
    struct tally_buf *response)
{
	struct tally_buf body;
	int err;

	if (*line.p == '{')
		return ctl_run_json(fs, c, v, line, response);
	if (!v->words)
		return tally_fail(&c->msg, TALLY_EINVAL,
		    "a command is one line of JSON; `cat %s` shows how",
		    v->path);
	tally_buf_init(&body, line.len * 6 + 256);
	err = v->words(c, line, &body);
	if (!err)
		err = remote_post(fs->remote, c, v->route,
		    tally_buf_bytes(&body), NULL, response);
	tally_buf_fini(&body);
	return err;
}

static int ctl_run_reload(struct fs *fs, struct caller *c,
    const struct ctl_verb *v, struct tally_bytes line,
    struct tally_buf *response)
{
	(void)line;
	return remote_post(
	    fs->remote, c, v->route, tally_bytes_str("{}"), NULL, response);
}

/* An integer as bump takes it: digits, a sign before them or not. */
static bool ctl_is_number(const struct tally_buf *b)
{
	size_t i = b->len && (b->p[0] == '+' || b->p[0] == '-') ? 1 : 0;

	if (i == b->len || b->len > 20)
		return false;
	for (; i < b->len; i++)
		if (b->p[i] < '0' || b->p[i] > '9')
			return false;
	return true;
}

/* KEY [+|-]N, and KEY alone adds one. */
static int ctl_bump_words(
    struct caller *c, struct tally_bytes line, struct tally_buf *body)
{
	struct tally_buf key, by, more;
	int err;

	tally_buf_init(&key, line.len + 1);
	tally_buf_init(&by, line.len + 1);
	tally_buf_init(&more, line.len + 1);
	err = line_word(&line, &key);
	if (!err && line_word(&line, &by) == TALLY_ENOTFOUND)
		tally_buf_str(&by, "1");
	if (err || !ctl_is_number(&by) ||
	    line_word(&line, &more) != TALLY_ENOTFOUND) {
		err = tally_fail(&c->msg, TALLY_EINVAL,
		    "expected: KEY [+|-]NUMBER; quote a KEY with blanks");
	} else {
		tally_buf_str(body, "{");
		tally_json_member(body, "key", tally_buf_bytes(&key));
		tally_buf_str(body, ",");
		tally_json_member(body, "value", tally_buf_bytes(&by));
		tally_buf_str(body, "}");
		err = body->err;
	}
	tally_buf_fini(&key);
	tally_buf_fini(&by);
	tally_buf_fini(&more);
	return err;
}

/* --- members and leader */

/* The next word of the line alone in out: 0, TALLY_ENOTFOUND, TALLY_EINVAL. */
static int ctl_word(struct tally_bytes *line, struct tally_buf *out)
{
	tally_buf_reset(out);
	return line_word(line, out);
}

static bool ctl_word_is(const struct tally_buf *word, const char *text)
{
	return word->len == strlen(text) &&
	       memcmp(word->p, text, word->len) == 0;
}

/* VERB ID [ADDRESS] [force] */
static int ctl_member_words(
    struct caller *c, struct tally_bytes line, struct tally_buf *body)
{
	bool has_address = false;
	struct tally_buf word;
	int err;

	tally_buf_init(&word, line.len + 1);
	err = ctl_word(&line, &word);
	tally_buf_str(body, "{");
	tally_json_member(body, "verb", tally_buf_bytes(&word));
	if (!err)
		err = ctl_word(&line, &word);
	tally_buf_str(body, ",");
	tally_json_member(body, "id", tally_buf_bytes(&word));
	if (err == TALLY_ENOTFOUND) /* an id must be there */
		err = TALLY_EINVAL;
	while (!err) {
		err = ctl_word(&line, &word);
		if (!err && ctl_word_is(&word, "force")) {
			tally_buf_str(body, ",\"force\":true");
		} else if (!err && !has_address) {
			tally_buf_str(body, ",");
			tally_json_member(
			    body, "address", tally_buf_bytes(&word));
			has_address = true;
		} else if (!err) {
			err = TALLY_EINVAL;
		}
	}
	tally_buf_str(body, "}");
	tally_buf_fini(&word);
	return err == TALLY_ENOTFOUND
		   ? body->err
		   : tally_fail(&c->msg, TALLY_EINVAL,
			 "expected: add ID HOST:PORT, promote ID, demote ID or "
			 "remove ID, and force behind it");
}

/* transfer [ID] */
static int ctl_leader_words(
    struct caller *c, struct tally_bytes line, struct tally_buf *body)
{
	struct tally_buf word;
	int err;

	tally_buf_init(&word, line.len + 1);
	err = ctl_word(&line, &word);
	if (!err && !ctl_word_is(&word, "transfer"))
		err = TALLY_EINVAL;
	if (!err)
		err = ctl_word(&line, &word);
	if (err == TALLY_ENOTFOUND && word.len == 0)
		tally_buf_str(&word, "0");
	tally_buf_str(body, "{");
	tally_json_member(body, "transfer", tally_buf_bytes(&word));
	tally_buf_str(body, "}");
	if (!err) /* there must be no more */
		err = ctl_word(&line, &word) ? TALLY_ENOTFOUND : TALLY_EINVAL;
	tally_buf_fini(&word);
	return err == TALLY_ENOTFOUND ? body->err
				      : tally_fail(&c->msg, TALLY_EINVAL,
					    "expected: transfer [ID]");
}

/* --- the configuration of the node */

/* [CATEGORY] NUMBER [BURST] */
static int ctl_rate_words(
    struct caller *c, struct tally_bytes line, struct tally_buf *body)
{
	static const char *const names[] = {"ops_per_sec", "burst"};
	struct tally_buf word;
	size_t n = 0;
	int err;

	tally_buf_init(&word, line.len + 1);
	tally_buf_str(body, "{");
	err = ctl_word(&line, &word);
	if (!err && !ctl_is_number(&word)) {
		tally_json_member(body, "category", tally_buf_bytes(&word));
		err = ctl_word(&line, &word);
	}
	for (; !err && n < 2 && ctl_is_number(&word); n++) {
		tally_buf_str(body, body->len > 1 ? "," : "");
		tally_json_member(body, names[n], tally_buf_bytes(&word));
		err = ctl_word(&line, &word);
	}
	tally_buf_str(body, "}");
	tally_buf_fini(&word);
	return n && err == TALLY_ENOTFOUND
		   ? body->err
		   : tally_fail(&c->msg, TALLY_EINVAL,
			 "expected: [CATEGORY] NUMBER [BURST]");
}

static int ctl_level_words(
    struct caller *c, struct tally_bytes line, struct tally_buf *body)
{
	(void)c;
	tally_buf_str(body, "{\"name\":\"log.level\",");
	tally_json_member(body, "value", line);
	tally_buf_str(body, "}");
	return body->err;
}

/* --- backups/new */

/* Label and async of what was written; the label is appended to out. */
static int ctl_backup_parse(struct caller *c, struct tally_bytes line,
    struct tally_buf *label, bool *out_async)
{
	const cJSON *item;
	const char *text;
	cJSON *json;

	*out_async = false;
	if (!line.len || *line.p != '{') {
		tally_buf_put(label, line.p, line.len);
		return label->err;
	}
	json = cJSON_ParseWithLength((const char *)line.p, line.len);
	if (!json)
		return tally_fail(&c->msg, TALLY_EINVAL,
		    "expected: a label, or {\"label\":\"...\"}");
	item = cJSON_GetObjectItemCaseSensitive(json, "async");
	*out_async = cJSON_IsTrue(item);
	text = cJSON_GetStringValue(
	    cJSON_GetObjectItemCaseSensitive(json, "label"));
	tally_buf_str(label, text ? text : "");
	cJSON_Delete(json);
	return label->err;
}

/* {"id":"..."} from an response, as a path component. */
static bool ctl_backup_id(
    const struct tally_buf *response, char *out, size_t size)
{
	cJSON *json = NULL;
	const char *id;
	bool ok;

	if (response->len)
		json = cJSON_ParseWithLength(
		    (const char *)response->p, response->len);
	id = render_id(json);
	ok = id && strlen(id) < size;
	if (ok)
		(void)snprintf(out, size, "%s", id);
	cJSON_Delete(json);
	return ok;
}

static int ctl_backup_get(struct fs *fs, struct caller *c, const char *id,
    const char *what, struct tally_buf *out)
{
	struct remote_ask ask = {0};
	char target[CTL_TARGET_MAX];

	(void)snprintf(
	    target, sizeof(target), "/db/api/v1/backups/%s%s", id, what);
	ask.target = target;
	tally_buf_reset(out);
	return remote_get(fs->remote, c, &ask, out);
}

/* Is it complete? TALLY_EAGAIN: not yet. */
static int ctl_backup_state(
    struct fs *fs, struct caller *c, const char *id, struct tally_buf *scratch)
{
	int err = ctl_backup_get(fs, c, id, "/status", scratch);
	const char *state, *text;
	cJSON *json;

	if (err == TALLY_EAGAIN)
		return tally_fail(&c->msg, TALLY_EUNKNOWN,
		    "the daemon went away; look at backups/%s/status", id);
	if (err)
		return err;
	json = cJSON_ParseWithLength((const char *)scratch->p, scratch->len);
	state = cJSON_GetStringValue(
	    cJSON_GetObjectItemCaseSensitive(json, "state"));
	text = cJSON_GetStringValue(
	    cJSON_GetObjectItemCaseSensitive(json, "error"));
	if (!state)
		err =
		    tally_fail(&c->msg, TALLY_EIO, "no state in the response");
	else if (strcmp(state, "running") == 0)
		err = TALLY_EAGAIN;
	else if (strcmp(state, "complete") != 0)
		err = tally_fail(&c->msg, TALLY_EIO, "backup %s failed: %s", id,
		    text ? text : "no reason given");
	cJSON_Delete(json);
	return err;
}

/* Wait, but not for a caller that does not. */
static bool ctl_sleep(struct caller *c, long ms)
{
	struct timespec t = {.tv_nsec = CTL_POLL_MS * 1000000L};

	for (; ms > 0; ms -= CTL_POLL_MS) {
		if (c->interrupted && c->interrupted(c->arg))
			return false;
		(void)nanosleep(&t, NULL);
	}
	return true;
}

static int ctl_backup_wait(
    struct fs *fs, struct caller *c, const char *id, struct tally_buf *response)
{
	long pause = CTL_POLL_MS;
	int err;

	for (;;) {
		err = ctl_backup_state(fs, c, id, response);
		if (err != TALLY_EAGAIN)
			break;
		if (!ctl_sleep(c, pause)) {
			err = TALLY_EINTR;
			break;
		}
		pause =
		    pause * 2 < CTL_POLL_MAX_MS ? pause * 2 : CTL_POLL_MAX_MS;
	}
	if (err == TALLY_EINTR)
		(void)tally_fail(&c->msg, err,
		    "interrupted; the backup goes on, see backups/%s/status",
		    id);
	if (!err)
		err = ctl_backup_get(fs, c, id, "", response);
	else
		tally_buf_reset(response);
	return err;
}

/* The daemon works, this write only waits: so that it can be interrupted, and
 * a broken connection breaks nothing. */
static int ctl_run_backup(struct fs *fs, struct caller *c,
    const struct ctl_verb *v, struct tally_bytes line,
    struct tally_buf *response)
{
	struct tally_buf label, body;
	char id[TALLY_NAME_MAX + 1];
	bool async;
	int err;

	tally_buf_init(&label, line.len + 1);
	tally_buf_init(&body, line.len * 6 + 256);
	err = ctl_backup_parse(c, line, &label, &async);
	if (!err && !remote_park(fs->remote, c))
		err = TALLY_EBUSY;
	if (err)
		goto out;
	tally_buf_str(&body, "{");
	tally_json_member(&body, "label", tally_buf_bytes(&label));
	tally_buf_str(&body, ",\"async\":true}");
	err = remote_post(
	    fs->remote, c, v->route, tally_buf_bytes(&body), NULL, response);
	if (!err && !async) {
		if (ctl_backup_id(response, id, sizeof(id)))
			err = ctl_backup_wait(fs, c, id, response);
		else
			err = tally_fail(
			    &c->msg, TALLY_EIO, "no id in the response");
		remote_changed(fs->remote);
	}
	remote_unpark(fs->remote);
out:
	tally_buf_fini(&label);
	tally_buf_fini(&body);
	return err;
}

#define ANSWERS                                                                \
	"Answers: read them from the descriptor that you wrote to, or here "   \
	"(the last 16):\n"

#define CAS_USAGE                                                              \
	"Compare and swap. One line of JSON a command:\n"                      \
	"  {\"key\":\"K\",\"old_value\":\"A\",\"new_value\":\"B\"}\n"          \
	"  {\"key\":\"K\",\"revision\":12,\"new_value\":\"B\"}\n"              \
	"also \"ttl\":SECONDS. ECANCELED: K is something else. ENOENT: "       \
	"there is no K.\n" ANSWERS
#define SETNX_USAGE                                                            \
	"Set if there is nothing yet. One line of JSON a command:\n"           \
	"  {\"key\":\"K\",\"value\":\"V\"}\n"                                  \
	"  {\"key\":\"K\",\"value\":\"V\",\"ttl\":60}\n"                       \
	"EEXIST: there is a K.\n" ANSWERS
#define BUMP_USAGE                                                             \
	"Add to a number; a missing one is 0, and none goes below "            \
	"0. One command a line:\n"                                             \
	"  K +5\n"                                                             \
	"  K -1\n"                                                             \
	"  {\"key\":\"K\",\"value\":\"5\"}\n"                                  \
	"EINVAL: K is not a number.\n" ANSWERS

static const struct ctl_verb ctl_verbs[CTL_VERBS] = {
    {.path = "ctl/cas",
	.index = 0,
	.run = ctl_run_line,
	.route = "/db/api/v1/cas",
	.usage = CAS_USAGE},
    {.path = "ctl/cad",
	.index = 1,
	.run = ctl_run_line,
	.route = "/db/api/v1/cad",
	.usage = "Compare and delete. One line of JSON a command:\n"
		 "  {\"key\":\"K\",\"old_value\":\"A\"}\n"
		 "  {\"key\":\"K\",\"revision\":12}\n"
		 "ECANCELED: K is something else. ENOENT: there is no "
		 "K.\n" ANSWERS},
    {.path = "ctl/setnx",
	.index = 2,
	.run = ctl_run_line,
	.route = "/db/api/v1/setnx",
	.usage = SETNX_USAGE},
    {.path = "ctl/bump",
	.index = 3,
	.run = ctl_run_line,
	.route = "/db/api/v1/bump",
	.words = ctl_bump_words,
	.usage = BUMP_USAGE},
    {.path = "ctl/txn",
	.index = 4,
	.run = ctl_run_line,
	.route = "/db/api/v1/txn",
	.usage =
	    "Change several keys, all or nothing. One line of JSON a "
	    "command:\n"
	    "  {\"compare\":[{\"key\":\"K\",\"value\":\"A\"}],"
	    "\"then\":[{\"op\":\"set\",\"key\":\"K\",\"value\":\"B\"}],"
	    "\"else\":[{\"op\":\"get\",\"key\":\"K\"}]}\n"
	    "compare: value, revision, version or exists. op: set, setnx, "
	    "delete, bump, get.\n"
	    "ECANCELED: a comparison failed and there is no else.\n" ANSWERS},
    {.path = "ctl/cache/cas",
	.index = 8,
	.run = ctl_run_line,
	.route = "/db/api/v1/cache/cas",
	.usage = CAS_USAGE},
    {.path = "ctl/cache/setnx",
	.index = 9,
	.run = ctl_run_line,
	.route = "/db/api/v1/cache/setnx",
	.usage = SETNX_USAGE},
    {.path = "ctl/cache/bump",
	.index = 10,
	.run = ctl_run_line,
	.route = "/db/api/v1/cache/bump",
	.words = ctl_bump_words,
	.usage = BUMP_USAGE},
    {.path = "ctl/member",
	.index = 6,
	.run = ctl_run_line,
	.route = "/db/api/v1/member",
	.words = ctl_member_words,
	.usage =
	    "Change who is a member; ls -l cluster/members lists them. One "
	    "command a line:\n"
	    "  add ID HOST:PORT    as a spare; a node with --join does that "
	    "itself\n"
	    "  promote ID          spare to standby, standby to voter\n"
	    "  demote ID           voter to standby, standby to spare\n"
	    "  remove ID           for good\n"
	    "  {\"verb\":\"remove\",\"id\":\"12\",\"force\":true}\n"
	    "EPERM: refused, because the quorum would be lost or so; "
	    "ctl/last_error says why.\n" ANSWERS},
    {.path = "ctl/leader",
	.index = 7,
	.run = ctl_run_line,
	.route = "/db/api/v1/leader",
	.words = ctl_leader_words,
	.usage = "Have another node lead; cluster/leader shows who does. One "
		 "command a line:\n"
		 "  transfer            to the voter that is furthest\n"
		 "  transfer ID\n"
		 "  {\"transfer\":\"12\"}\n" ANSWERS},
    {.path = "ctl/reload",
	.index = 11,
	.run = ctl_run_reload,
	.route = "/db/api/v1/admin/reload",
	.may_be_empty = true,
	.usage = "Have the daemon read its configuration again: any line does "
		 "it. The response tells\n"
		 "what has changed, and what only a restart will. EINVAL: it "
		 "is wrong, and nothing has\n"
		 "changed; ctl/last_error says where.\n" ANSWERS},
    {.path = "ctl/rate-limit",
	.index = 12,
	.run = ctl_run_line,
	.route = "/admin/rate-limit",
	.words = ctl_rate_words,
	.usage =
	    "How many requests a second each client by TCP may make at this "
	    "node, until its\n"
	    "configuration is read again. One command a line:\n"
	    "  1000                of each kind; 0 is no limit\n"
	    "  values 1000 1500    of one, and so many at once: values, cache, "
	    "events, blobs,\n"
	    "                      system or default\n" ANSWERS},
    {.path = "ctl/log-level",
	.index = 13,
	.run = ctl_run_line,
	.route = "/db/api/v1/admin/config",
	.words = ctl_level_words,
	.usage = "What this node writes to its log, until its configuration is "
		 "read again: debug, info,\n"
		 "warn or error.\n" ANSWERS},
    {.path = "backups/new",
	.index = 5,
	.run = ctl_run_backup,
	.route = "/db/api/v1/backups",
	.may_be_empty = true,
	.usage = "Take a backup. One line a backup, the label of it:\n"
		 "  nightly\n"
		 "  {\"label\":\"nightly\"}\n"
		 "  {\"label\":\"nightly\",\"async\":true}\n"
		 "The write returns when the backup is complete and verified, "
		 "with async at once;\n"
		 "interrupted, it leaves the backup running. "
		 "backups/ID/status tells how far it is.\n" ANSWERS},
};

const struct ctl_verb *ctl_verb_find(const struct tree_row *row)
{
	for (size_t i = 0; i < CTL_VERBS; i++)
		if (strcmp(ctl_verbs[i].path, row->path) == 0)
			return &ctl_verbs[i];
	tally_panic(__FILE__, __LINE__, "a command without its verb");
}
