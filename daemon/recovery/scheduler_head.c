/* SPDX-License-Identifier: Apache-2.0
 *
 * The heads of this node's locations.
 *
 * Besides a row for each location, a member of a cluster has one of its own,
 * from which the others learn its key and its newest backup. The node works
 * with its `known` copy of a row, so a head is useful without a quorum. A
 * proposal replaces a row only if it is still as this node last saw it.
 *
 * The revision only rises. The backup falls only to what a retention worker has
 * found after checking that very head without a finding, or on the operator's
 * request.
 *
 * The cluster's own row has its branch. Any node may propose the next one, but
 * all use only the stored one, so they agree. A rollback takes the row back
 * too. In place of a revision, it has the first bytes of the ID of a descendant
 * whose writes the operator has given up.
 */
#include <config.h>

#include "daemon/recovery/scheduler_priv.h"

#include <sodium.h>
#include <string.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/thread.h"
#include "fsm/query.h"

enum { PROPOSE_MS = 3000, PROPOSE_URGENT_MS = 250, RECORD_MS = 2000 };
enum { BRANCH_MS = 8000 }; /* from finding a rollback to recording it */
enum { ROWS_MAX = LOCATION_KINDS + 2 }; /* in one proposal */

static_assert((int)HEAD_BACKUP_LEN == BACKUP_ID_LEN, "backup ID");
static_assert((int)HEAD_KEY_ID_LEN == CRYPT_ID_LEN, "key ID");
static_assert((int)HEAD_LOCATION_LEN == MARKER_ID_LEN, "path ID");

/* --- Reading the table */

static void name_row(const struct repo_scheduler *sched, uint64_t node,
    const char *path, struct head *out)
{
	*out = (struct head){.node = node};
	/* A recovered store has the rows of its former cluster. */
	(void)crypto_generichash(out->location, sizeof(out->location),
	    (const uint8_t *)path, strlen(path),
	    store_cluster_id(sched->host->opts.store), STORE_CLUSTER_ID_LEN);
}

void heads_init(struct repo_scheduler *sched)
{
	const uint64_t self = sched->host->opts.node_id;

	for (struct scheduled_location *p = sched->places;
	     p < sched->places + sched->place_count; p++) {
		name_row(sched, object_store_is_s3(p->path) ? 0 : self, p->path,
		    &p->head.stored);
		p->head.known = p->head.stored;
		marker_init(&p->marker, sched->host->opts.conf->data_dir,
		    p->head.stored.location);
	}
	name_row(sched, self, "", &sched->heads.member.stored);
	sched->heads.member.known = sched->heads.member.stored;
	name_row(sched, 0, "cluster", &sched->heads.cluster.stored);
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
	known->is_scanned |= row.is_scanned;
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

static void load_table(struct repo_scheduler *sched)
{
	const uint64_t index = apply_visible(sched->host->parts.apply);
	struct heads *s = &sched->heads;
	struct tally_bytes rows;
	struct store_txn *txn;
	struct head row;

	if (s->is_loaded && index == s->loaded_index)
		return;
	s->loaded_index = index;
	s->is_loaded = !host_snapshot_latest(sched->host, &txn) &&
		       !query_heads(txn, &rows);
	if (!s->is_loaded)
		return;
	tally_buf_reset(&s->rows);
	tally_buf_put(&s->rows, rows.p, rows.len);
	for (size_t i = 0; i < sched->place_count; i++)
		merge_row(rows, &sched->places[i].head);
	merge_row(rows, &s->member);
	(void)heads_find(rows, &s->cluster.stored);
	/* The directory may be shared with the member that took a backup. */
	for (size_t i = 0; row_at(s, i, &row); i++) {
		if (is_member_row(s, &row) &&
		    strcmp(row.backup, s->newest) > 0) {
			strcpy(s->newest, row.backup);
			sched->places->is_woken |=
			    strcmp(row.backup,
				sched->places->head.known.backup) > 0;
		}
	}
}

uint64_t heads_revision(const struct repo_scheduler *sched)
{
	const struct head *head = &sched->archiver.place->head.known;

	return memcmp(head->key_id, sched->key_id, CRYPT_ID_LEN) == 0
		   ? head->revision
		   : 0;
}

uint32_t scheduler_branch(struct host *h)
{
	struct repo_scheduler *sched = scheduler_lock(h);
	const uint32_t branch = sched->heads.cluster.stored.branch;

	scheduler_unlock(sched);
	return branch;
}

uint64_t heads_other_key(const struct repo_scheduler *sched)
{
	struct head row;

	for (size_t i = 0; sched->has_key_id && row_at(&sched->heads, i, &row);
	     i++)
		if (is_member_row(&sched->heads, &row) &&
		    row.node != sched->node.id &&
		    memcmp(row.key_id, sched->key_id, CRYPT_ID_LEN) != 0)
			return row.node;
	return 0;
}

bool scheduler_backup_head(
    struct host *h, uint64_t node_id, char out[BACKUP_ID_LEN + 1])
{
	struct repo_scheduler *sched = scheduler_lock(h);
	struct head row = sched->heads.member.known;

	if (node_id == h->opts.node_id) {
		strcpy(row.backup, sched->places->head.known.backup);
	} else {
		row.node = node_id;
		(void)heads_find(tally_buf_bytes(&sched->heads.rows), &row);
	}
	scheduler_unlock(sched);
	strcpy(out, row.backup);
	return row.is_scanned || *row.backup;
}

bool scheduler_last_backup(struct host *h, char out[BACKUP_ID_LEN + 1])
{
	struct repo_scheduler *sched = scheduler_lock(h);
	const struct heads *s = &sched->heads;
	const bool is_known = sched->is_active && s->is_loaded;
	/* A bucket has one head, of which a member's row may be an old copy. */
	const bool is_bucket = object_store_is_s3(sched->places->path);
	struct head row;

	strcpy(out, sched->places->head.known.backup);
	for (size_t i = 0; !is_bucket && row_at(s, i, &row); i++) {
		if (!is_member_row(s, &row) || row.node == h->opts.node_id)
			continue;
		if (strcmp(row.backup, out) > 0)
			strcpy(out, row.backup);
	}
	scheduler_unlock(sched);
	return is_known;
}

/* --- This node's evidence */

/* Report whether the newest backup in p's report may become its head. */
static bool may_adopt_backup(
    const struct scheduled_location *p, const char *newest)
{
	const struct retention_report *r = &p->report;
	const char *head = p->head.known.backup;

	if (p->kind != LOCATION_BACKUPS || !r->is_valid)
		return false;
	/* The head has changed since the check began. */
	if (strcmp(p->report_head, head) != 0)
		return false;
	if (strcmp(newest, head) > 0)
		return true;
	/* Lowering the head would erase the evidence of a loss. */
	return !*r->lost.text && !*r->corrupt.text;
}

/* Report whether this node records how far the archive in p reaches. */
static bool records_revision(
    const struct repo_scheduler *sched, const struct scheduled_location *p)
{
	const struct archiver *a = &sched->archiver;

	if (p != a->place || !archiver_is_vouched_for(a))
		return false;
	/* In a bucket, the other nodes would only repeat the writer. */
	return p->head.known.node || a->view.role == WRITER_WRITING ||
	       sched->node.is_leader;
}

static void follow_place(
    struct repo_scheduler *sched, struct scheduled_location *p)
{
	const struct retention_report *r = &p->report;
	const struct archiver *a = &sched->archiver;
	const char *newest = r->has_backup ? r->backup.id : "";
	const uint64_t archived = MIN(a->view.archived, a->released);
	struct head *known = &p->head.known;

	if (may_adopt_backup(p, newest))
		strcpy(known->backup, newest);
	if (records_revision(sched, p) && archived > known->revision) {
		known->revision = archived;
		memcpy(known->key_id, sched->key_id, CRYPT_ID_LEN);
	}
}

static void follow_member(struct repo_scheduler *sched)
{
	struct head *known = &sched->heads.member.known;
	const struct scheduled_location *p = sched->places;

	/* A new member learns a bucket's head before a worker has derived the
	 * ID of its key. A row without that ID would mean "no encryption". */
	if (!sched->has_key_id)
		return;
	memcpy(known->key_id, sched->key_id, CRYPT_ID_LEN);
	if (p->report.is_valid || *p->head.known.backup) {
		strcpy(known->backup, p->head.known.backup);
		known->is_scanned = true;
	}
}

static void follow_cluster(struct repo_scheduler *sched)
{
	const struct writer_view *v = &sched->archiver.view;
	struct head_copy *c = &sched->heads.cluster;

	c->known = c->stored;
	if (v->next_branch && v->branch == c->stored.branch) {
		c->known.branch = v->next_branch;
		c->known.is_rolled_back = true;
		c->known.is_ambiguous =
		    v->has_later_branch || c->stored.is_rolled_back;
		memcpy(c->known.key_id, v->last_timeline.key, CRYPT_ID_LEN);
	} else if (sched->heads.accepted_branch == c->stored.branch) {
		c->known.is_rolled_back = false;
	}
	if (sched->heads.accepted_descendant)
		c->known.revision = sched->heads.accepted_descendant;
}

/* --- Proposing */

/* Return a node that has rows but is no member, or 0. */
static uint64_t find_removed(const struct repo_scheduler *sched)
{
	struct node_member members[MSG_MEMBERS_MAX];
	const size_t count =
	    node_members(sched->host->parts.node, members, MSG_MEMBERS_MAX);
	struct head row;

	for (size_t i = 0; row_at(&sched->heads, i, &row); i++) {
		size_t m = 0;

		while (m < count && members[m].id != row.node)
			m++;
		if (row.node && m == count)
			return row.node;
	}
	return 0;
}

static bool needs_barrier(const struct repo_scheduler *sched)
{
	return sched->archiver.view.is_behind && sched->node.is_leader &&
	       sched->archiver.facts.is_current &&
	       sched->phase == SCHEDULER_RUNNING;
}

static size_t changed_rows(
    const struct repo_scheduler *sched, const struct head_copy *out[ROWS_MAX])
{
	const struct head_copy *member = &sched->heads.member;
	size_t count = 0;

	for (const struct scheduled_location *p = sched->places;
	     p < sched->places + sched->place_count; p++)
		if (!head_eq(&p->head.known, &p->head.stored))
			out[count++] = &p->head;
	if (sched->node.members > 1 &&
	    !head_eq(&member->known, &member->stored))
		out[count++] = member;
	/* Even without a change, the proposal serves as a barrier. */
	if (!head_eq(
		&sched->heads.cluster.known, &sched->heads.cluster.stored) ||
	    needs_barrier(sched))
		out[count++] = &sched->heads.cluster;
	return count;
}

static bool can_propose(const struct repo_scheduler *sched)
{
	return sched->is_active && sched->heads.is_loaded &&
	       sched->node.leader_id;
}

bool heads_are_settled(const struct repo_scheduler *sched)
{
	const struct head_copy *rows[ROWS_MAX];

	return !can_propose(sched) || !changed_rows(sched, rows);
}

/* After a failure, the rows still differ, and are proposed again. */
static void on_proposed(struct proposal *p)
{
	struct repo_scheduler *sched =
	    list_of(p, struct repo_scheduler, heads.proposal);
	struct apply *apply = sched->host->parts.apply;

	sched->heads.is_proposing = false;
	if (!p->err)
		sched->heads.barrier_ms = sched->heads.pending_barrier_ms;
	host_proposal_fini(p);
	/* Otherwise the next proposal is much later than the next commit. */
	if (apply && sched->heads.is_urgent)
		apply_want(apply, apply_executed(apply));
}

static void propose(struct repo_scheduler *sched)
{
	const struct head_copy *rows[ROWS_MAX];
	const size_t count = changed_rows(sched, rows);
	struct cmd cmd = {.type = CMD_HEADS,
	    .space = TALLY_SPACE_KEYS,
	    .heads.removed_node = sched->node.ready ? find_removed(sched) : 0};
	struct heads *s = &sched->heads;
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
	s->proposed_ms = sched->now_ms;
	s->pending_barrier_ms = sched->node.is_leader ? sched->now_ms : 0;
	s->is_proposing = host_propose(sched->host, &cmd, &s->proposal) == 0;
	tally_buf_fini(&known);
	tally_buf_fini(&stored);
}

void heads_update(struct repo_scheduler *sched)
{
	struct heads *s = &sched->heads;

	load_table(sched);
	for (size_t i = 0; i < sched->place_count; i++)
		follow_place(sched, &sched->places[i]);
	follow_member(sched);
	follow_cluster(sched);
	s->is_urgent |= needs_barrier(sched) ||
			s->cluster.known.branch != s->cluster.stored.branch;
	if (heads_are_settled(sched))
		s->is_urgent = false;
	if (can_propose(sched) && !s->is_proposing &&
	    sched->now_ms - s->proposed_ms >=
		(s->is_urgent ? PROPOSE_URGENT_MS : PROPOSE_MS))
		propose(sched);
}

void heads_hurry(struct repo_scheduler *sched)
{
	sched->heads.is_urgent = true;
	sched->heads.proposed_ms = 0;
	(void)uv_async_send(&sched->wake);
}

void scheduler_record_backup(struct host *h, const struct manifest *m)
{
	const tally_msec until_ms = tally_clock_mono_ms() + RECORD_MS;
	struct repo_scheduler *sched = scheduler_lock(h);
	struct head_copy *c = &sched->places->head;

	sched->places->is_woken = true;
	if (!*m->tenant && strcmp(m->id, c->known.backup) > 0)
		strcpy(c->known.backup, m->id);
	follow_member(sched);
	heads_hurry(sched);
	while (!*m->tenant && strcmp(c->stored.backup, m->id) < 0 &&
	       !heads_are_settled(sched) && tally_clock_mono_ms() < until_ms)
		(void)tally_cond_wait_ms(
		    &sched->changed, &sched->lock, RECORD_MS);
	scheduler_unlock(sched);
}

const uint8_t *heads_descendant(const struct repo_scheduler *sched)
{
	const uint8_t *id =
	    sched->places[sched->place_count - 1].report.descendant;

	if (!sched->heads.is_loaded || !get_le64(id))
		return NULL;
	return get_le64(id) == sched->heads.cluster.stored.revision ? NULL : id;
}

bool heads_show_rollback(const struct repo_scheduler *sched)
{
	return sched->heads.cluster.stored.is_rolled_back ||
	       heads_descendant(sched);
}

int heads_accept_rollback(
    struct repo_scheduler *sched, bool *has_accepted, struct tally_errmsg *msg)
{
	tally_msec until_ms = tally_clock_mono_ms() + BRANCH_MS;
	struct heads *s = &sched->heads;
	const uint8_t *descendant;

	/* Writes are refused before there is a branch to accept. */
	while (archiver_finds_rollback(sched)) {
		if (tally_clock_mono_ms() >= until_ms)
			return tally_fail(msg, TALLY_EAGAIN,
			    "the cluster has not yet begun a new timeline; see `tally status`, and try again");
		(void)tally_cond_wait_ms(
		    &sched->changed, &sched->lock, RECORD_MS);
	}
	if (!heads_show_rollback(sched))
		return 0;
	until_ms = tally_clock_mono_ms() + RECORD_MS;
	descendant = heads_descendant(sched);
	*has_accepted = true;
	s->accepted_branch = s->cluster.stored.branch;
	s->accepted_descendant = descendant ? get_le64(descendant) : 0;
	heads_hurry(sched);
	while (heads_show_rollback(sched) && tally_clock_mono_ms() < until_ms)
		(void)tally_cond_wait_ms(
		    &sched->changed, &sched->lock, RECORD_MS);
	/* Otherwise this node would undo what is accepted on another. */
	s->accepted_descendant = 0;
	if (heads_show_rollback(sched))
		return tally_fail(msg, TALLY_EUNKNOWN,
		    "the cluster has not yet recorded that the rollback is accepted; see `tally status`");
	tally_log(TALLY_LOG_WARN, "accepted the rollback of the data", F_END);
	return 0;
}
