/* SPDX-License-Identifier: Apache-2.0
 *
 * The heads of this node's locations, and the volumes that those are on.
 *
 * Besides a row for each location, a member of a cluster has one of its own,
 * from which the others learn its key and its newest backup. The node works
 * with its `known` copy of a row, so a head is useful without a quorum. A
 * proposal replaces a row only if it is still as this node last saw it.
 *
 * The revision only rises. The backup falls only to what a keeper has found
 * after checking that very head without a finding, or on the operator's
 * request.
 *
 * The cluster's own row has its branch. Any node may propose the next one, but
 * all use only the stored one, so they agree. A rollback takes the row back
 * too.
 */
#include <config.h>

#include "daemon/recovery/upkeep_priv.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>

#include "base/libc.h"
#include "base/log.h"
#include "base/thread.h"
#include "fsm/query.h"

enum { PROPOSE_MS = 3000, PROPOSE_URGENT_MS = 250, RECORD_MS = 2000 };
enum { ROWS_MAX = LOCATION_KINDS + 2 }; /* in one proposal */

_Static_assert((int)HEAD_BACKUP_LEN == BACKUP_ID_LEN, "backup ID");
_Static_assert((int)HEAD_KEY_ID_LEN == CRYPT_ID_LEN, "key ID");

/* --- Volumes */

/* Return what identifies the mount that a prefix of path is on, or 0. */
static uint64_t mount_of(const char *path, size_t len)
{
	char prefix[PATH_MAX];
	struct statx s;

	(void)snprintf(prefix, sizeof(prefix), "%.*s/", (int)len, path);
	if (statx(AT_FDCWD, prefix, AT_STATX_DONT_SYNC, STATX_MNT_ID, &s))
		return 0;
	if (s.stx_mask & STATX_MNT_ID)
		return s.stx_mnt_id + 1;
	return ((uint64_t)s.stx_dev_major << 32 | s.stx_dev_minor) + 1;
}

/* Return the length of the longest prefix of path that is on another mount than
 * the one before it, or 0. It is a mount point, or a link into a volume. */
static uint16_t mount_len_of(const char *path)
{
	uint64_t outer = mount_of(path, 0), inner;
	size_t len = 0, found = 0;

	while (path[len]) {
		len += 1 + strcspn(path + len + 1, "/");
		if (!(inner = mount_of(path, len)))
			break;
		found = inner == outer ? found : len;
		outer = inner;
	}
	return (uint16_t)found;
}

static bool holds_cluster(const char *path, const uint8_t *cluster)
{
	char name[sizeof("cluster-") + REPO_CLUSTER_HEX_SIZE];
	DIR *dir = opendir(path);
	bool is_found = false;
	const struct dirent *e;

	(void)snprintf(
	    name, sizeof(name), "cluster-%s", repo_cluster_hex(cluster).s);
	while (dir && !is_found && (e = readdir(dir)))
		is_found = strncmp(e->d_name, name, strlen(name)) == 0;
	if (dir)
		(void)closedir(dir);
	return is_found;
}

int upkeep_check_volume(
    struct host *h, enum location_kind kind, struct tally_errmsg *msg)
{
	struct upkeep *u = upkeep_lock(h);
	struct place *p = upkeep_place(u, kind);
	const uint16_t expected = p ? p->head.known.mount_len : 0;
	bool is_unmounted;
	uint16_t len;

	upkeep_unlock(u);
	if (!p || object_store_is_s3(p->path))
		return 0;
	len = mount_len_of(p->path);
	is_unmounted = len < expected &&
		       !holds_cluster(p->path, store_cluster_id(h->opts.store));
	(void)upkeep_lock(h);
	p->is_woken |= p->is_unmounted != is_unmounted;
	p->is_unmounted = is_unmounted;
	p->mount_len = len;
	upkeep_unlock(u);
	return is_unmounted
		   ? tally_fail(msg, TALLY_EIO,
			 "the volume %.*s is not mounted; mount it, or run "
			 "`tally backup accept` on this node to continue "
			 "without it",
			 (int)expected, p->path)
		   : 0;
}

/* --- Reading the table */

static void name_row(
    const struct upkeep *u, uint64_t node, const char *path, struct head *out)
{
	*out = (struct head){.node = node};
	/* A recovered store has the rows of its former cluster. */
	(void)crypto_generichash(out->location, sizeof(out->location),
	    (const uint8_t *)path, strlen(path),
	    store_cluster_id(u->host->opts.store), STORE_CLUSTER_ID_LEN);
}

void heads_init(struct upkeep *u)
{
	const uint64_t self = u->host->opts.node_id;

	for (struct place *p = u->places; p < u->places + u->place_count; p++) {
		name_row(u, object_store_is_s3(p->path) ? 0 : self, p->path,
		    &p->head.stored);
		p->head.known = p->head.stored;
	}
	name_row(u, self, "", &u->heads.member.stored);
	u->heads.member.known = u->heads.member.stored;
	name_row(u, 0, "cluster", &u->heads.cluster.stored);
}

/* Adopt what has changed in the stored row, unless this node knows better. */
static void merge_row(struct tally_bytes rows, struct head_copy *c)
{
	struct head row = c->stored, *known = &c->known;

	if (!heads_find(rows, &row) || head_eq(&row, &c->stored)) {
		c->stored = row;
		return;
	}
	if (row.revision >= known->revision) {
		known->revision = row.revision;
		memcpy(known->key_id, row.key_id, sizeof(row.key_id));
	}
	if (strcmp(known->backup, c->stored.backup) == 0 ||
	    (strcmp(row.backup, c->stored.backup) != 0 &&
		strcmp(row.backup, known->backup) > 0))
		strcpy(known->backup, row.backup);
	if (known->mount_len == c->stored.mount_len)
		known->mount_len = row.mount_len;
	known->is_surveyed |= row.is_surveyed;
	c->stored = row;
}

/* Decode row i, and return false after the last one. */
static bool row_at(const struct heads *s, size_t i, struct head *out)
{
	if (i >= s->rows.len / HEAD_LEN)
		return false;
	head_decode(s->rows.p + i * HEAD_LEN, out);
	return true;
}

static bool is_member_row(const struct heads *s, const struct head *row)
{
	return memcmp(row->location, s->member.stored.location,
		   HEAD_LOCATION_LEN) == 0;
}

static void load_table(struct upkeep *u)
{
	const uint64_t index = apply_visible(u->host->parts.apply);
	struct heads *s = &u->heads;
	struct tally_bytes rows;
	struct store_txn *txn;
	struct head row;

	if (s->is_loaded && index == s->loaded_index)
		return;
	s->loaded_index = index;
	s->is_loaded =
	    !host_snapshot_latest(u->host, &txn) && !query_heads(txn, &rows);
	if (!s->is_loaded)
		return;
	tally_buf_reset(&s->rows);
	tally_buf_put(&s->rows, rows.p, rows.len);
	for (size_t i = 0; i < u->place_count; i++)
		merge_row(rows, &u->places[i].head);
	merge_row(rows, &s->member);
	(void)heads_find(rows, &s->cluster.stored);
	/* The directory may be shared with the member that took a backup. */
	for (size_t i = 0; row_at(s, i, &row); i++) {
		if (is_member_row(s, &row) &&
		    strcmp(row.backup, s->newest) > 0) {
			strcpy(s->newest, row.backup);
			u->places->is_woken |=
			    strcmp(row.backup, u->places->head.known.backup) >
			    0;
		}
	}
}

uint64_t heads_revision(const struct upkeep *u)
{
	const struct head *head = &u->archiver.place->head.known;

	return memcmp(head->key_id, u->key_id, CRYPT_ID_LEN) == 0
		   ? head->revision
		   : 0;
}

uint32_t upkeep_branch(struct host *h)
{
	struct upkeep *u = upkeep_lock(h);
	const uint32_t branch = u->heads.cluster.stored.branch;

	upkeep_unlock(u);
	return branch;
}

uint64_t heads_other_key(const struct upkeep *u)
{
	struct head row;

	for (size_t i = 0; u->has_key_id && row_at(&u->heads, i, &row); i++)
		if (is_member_row(&u->heads, &row) && row.node != u->node.id &&
		    memcmp(row.key_id, u->key_id, CRYPT_ID_LEN) != 0)
			return row.node;
	return 0;
}

bool upkeep_backup_head(
    struct host *h, uint64_t node_id, char out[BACKUP_ID_LEN + 1])
{
	struct upkeep *u = upkeep_lock(h);
	struct head row = u->heads.member.known;

	if (node_id == h->opts.node_id) {
		strcpy(row.backup, u->places->head.known.backup);
	} else {
		row.node = node_id;
		(void)heads_find(tally_buf_bytes(&u->heads.rows), &row);
	}
	upkeep_unlock(u);
	strcpy(out, row.backup);
	return row.is_surveyed || *row.backup;
}

/* --- This node's evidence */

static void follow_place(struct upkeep *u, struct place *p)
{
	const struct keeper_report *r = &p->report;
	const struct archiver *a = &u->archiver;
	const char *newest = r->has_backup ? r->backup.id : "";
	struct head *known = &p->head.known;

	if (p->kind == LOCATION_BACKUPS && r->is_valid &&
	    strcmp(p->report_head, known->backup) == 0 &&
	    (strcmp(newest, known->backup) > 0 ||
		!(*r->lost.text || *r->corrupt.text)))
		strcpy(known->backup, newest);
	/* In a bucket, the other nodes would only repeat the writer. */
	if (p == a->place && archiver_is_vouched_for(a) &&
	    (known->node || a->view.is_writer || u->node.is_leader) &&
	    MIN(a->view.archived, a->released) > known->revision) {
		known->revision = MIN(a->view.archived, a->released);
		memcpy(known->key_id, u->key_id, CRYPT_ID_LEN);
	}
	if (r->is_valid && !p->is_unmounted)
		known->mount_len = *known->backup || r->bytes || p == a->place
				       ? p->mount_len
				       : 0;
}

static void follow_member(struct upkeep *u)
{
	struct head *known = &u->heads.member.known;
	const struct place *p = u->places;

	if (u->has_key_id)
		memcpy(known->key_id, u->key_id, CRYPT_ID_LEN);
	if (p->report.is_valid || *p->head.known.backup) {
		strcpy(known->backup, p->head.known.backup);
		known->is_surveyed = true;
	}
}

static void follow_cluster(struct upkeep *u)
{
	const struct writer_view *v = &u->archiver.view;
	struct head_copy *c = &u->heads.cluster;

	c->known = c->stored;
	if (v->next_branch && v->branch == c->stored.branch)
		c->known.branch = v->next_branch;
}

/* --- Proposing */

/* Return a node that has rows but is no member, or 0. */
static uint64_t find_removed(const struct upkeep *u)
{
	struct node_member members[MSG_MEMBERS_MAX];
	const size_t count =
	    node_members(u->host->parts.node, members, MSG_MEMBERS_MAX);
	struct head row;

	for (size_t i = 0; row_at(&u->heads, i, &row); i++) {
		size_t m = 0;

		while (m < count && members[m].id != row.node)
			m++;
		if (row.node && m == count)
			return row.node;
	}
	return 0;
}

static bool needs_barrier(const struct upkeep *u)
{
	return u->archiver.view.is_behind && u->node.is_leader &&
	       u->archiver.facts.is_current && u->phase == UPKEEP_RUNNING;
}

static size_t changed_rows(
    const struct upkeep *u, const struct head_copy *out[ROWS_MAX])
{
	const struct head_copy *member = &u->heads.member;
	size_t count = 0;

	for (const struct place *p = u->places; p < u->places + u->place_count;
	     p++)
		if (!head_eq(&p->head.known, &p->head.stored))
			out[count++] = &p->head;
	if (u->node.members > 1 && !head_eq(&member->known, &member->stored))
		out[count++] = member;
	/* Even without a change, the proposal serves as a barrier. */
	if (!head_eq(&u->heads.cluster.known, &u->heads.cluster.stored) ||
	    needs_barrier(u))
		out[count++] = &u->heads.cluster;
	return count;
}

static bool can_propose(const struct upkeep *u)
{
	return u->is_active && u->heads.is_loaded && u->node.leader_id;
}

bool heads_are_settled(const struct upkeep *u)
{
	const struct head_copy *rows[ROWS_MAX];

	return !can_propose(u) || !changed_rows(u, rows);
}

/* After a failure, the rows still differ, and are proposed again. */
static void on_proposed(struct proposal *p)
{
	struct upkeep *u = list_of(p, struct upkeep, heads.proposal);
	struct apply *apply = u->host->parts.apply;

	u->heads.is_proposing = false;
	if (!p->err)
		u->heads.barrier_ms = u->heads.pending_barrier_ms;
	host_proposal_fini(p);
	/* Otherwise the next proposal is much later than the next commit. */
	if (apply && u->heads.is_urgent)
		apply_want(apply, apply_executed(apply));
}

static void propose(struct upkeep *u)
{
	const struct head_copy *rows[ROWS_MAX];
	const size_t count = changed_rows(u, rows);
	struct cmd cmd = {.type = CMD_HEADS,
	    .space = TALLY_SPACE_KEYS,
	    .heads.removed_node = u->node.ready ? find_removed(u) : 0};
	struct heads *s = &u->heads;
	struct tally_buf known = tally_buf(CMD_ENTRY_MAX);
	struct tally_buf stored = tally_buf(CMD_ENTRY_MAX);

	if (!count && !cmd.heads.removed_node)
		return;
	for (size_t i = 0; i < count; i++) {
		head_encode(&rows[i]->known, &known);
		head_encode(&rows[i]->stored, &stored);
	}
	cmd.heads.rows = tally_buf_bytes(&known);
	cmd.heads.expected = tally_buf_bytes(&stored);
	s->proposal =
	    (struct proposal){.on_done = on_proposed, .is_awaited = true};
	s->proposed_ms = u->now_ms;
	s->pending_barrier_ms = u->node.is_leader ? u->now_ms : 0;
	s->is_proposing = host_propose(u->host, &cmd, &s->proposal) == 0;
	tally_buf_fini(&known);
	tally_buf_fini(&stored);
}

void heads_update(struct upkeep *u)
{
	struct heads *s = &u->heads;

	load_table(u);
	for (size_t i = 0; i < u->place_count; i++)
		follow_place(u, &u->places[i]);
	follow_member(u);
	follow_cluster(u);
	s->is_urgent |= needs_barrier(u) ||
			s->cluster.known.branch != s->cluster.stored.branch;
	if (heads_are_settled(u))
		s->is_urgent = false;
	if (can_propose(u) && !s->is_proposing &&
	    u->now_ms - s->proposed_ms >=
		(s->is_urgent ? PROPOSE_URGENT_MS : PROPOSE_MS))
		propose(u);
}

/* Have the next tick propose. */
static void hurry(struct upkeep *u)
{
	u->heads.is_urgent = true;
	u->heads.proposed_ms = 0;
	(void)uv_async_send(&u->wake);
}

void upkeep_record_backup(struct host *h, const struct manifest *m)
{
	const tally_msec until_ms = tally_clock_mono_ms() + RECORD_MS;
	struct upkeep *u = upkeep_lock(h);
	struct head_copy *c = &u->places->head;

	u->places->is_woken = true;
	if (!*m->tenant && strcmp(m->id, c->known.backup) > 0)
		strcpy(c->known.backup, m->id);
	follow_member(u);
	hurry(u);
	while (!*m->tenant && strcmp(c->stored.backup, m->id) < 0 &&
	       !heads_are_settled(u) && tally_clock_mono_ms() < until_ms)
		(void)tally_cond_wait_ms(&u->changed, &u->lock, RECORD_MS);
	upkeep_unlock(u);
}

bool upkeep_accept(struct host *h)
{
	struct upkeep *u = upkeep_lock(h);
	bool has_accepted = false;

	for (struct place *p = u->places; p < u->places + u->place_count; p++) {
		if (!p->is_unmounted && !*p->report.lost.text)
			continue;
		tally_log(TALLY_LOG_WARN,
		    "accepted the present contents of a location",
		    F_STR("location", p->path),
		    F_STR("forgotten_backup", p->head.known.backup), F_END);
		p->head.known.backup[0] = '\0';
		p->head.known.mount_len = 0;
		p->report.is_valid = p->is_unmounted = false;
		p->is_woken = has_accepted = true;
	}
	hurry(u);
	upkeep_unlock(u);
	return has_accepted;
}
