// SPDX-License-Identifier: Apache-2.0
/*
 * Encoders and decoders of peer messages.
 */
#include <config.h>

#include "wire/replication/msg.h"

#include <string.h>

/* Flags of a status. */
enum msg_status_flags {
	STATUS_READY = 1 << 0,
	STATUS_DIVERGED = 1 << 1,
	STATUS_COPYING = 1 << 2,
	STATUS_HAS_YOU = 1 << 3,
	STATUS_FULL = 1 << 4,
	STATUS_REHASHED = 1 << 5,
	STATUS_STALLED = 1 << 6,
	STATUS_DRAINING = 1 << 7,
};

/* Its second byte of flags. */
enum { STATUS_CANDIDATE = 1 << 0, STATUS_LAGGING = 1 << 1 };

enum { MSG_OP_GROWS = 1, MSG_OP_AWAITED = 2, MSG_MEMBER_FORCE = 1 };
enum { MSG_JOIN_MEMBER = 1, MSG_JOIN_ID = 2, MSG_JOIN_NAME = 4 };

/* Largest operation that fits in a log entry, allowing for padding. */
enum { MSG_OP_MAX = CMD_ENTRY_MAX - CMD_ENTRY_HEAD_LEN - 8 };
/* Largest timestamp in milliseconds that a double represents exactly. */
static const int64_t msg_clock_max = INT64_C(1) << 53;

/* --- helpers */

static int msg_head(struct tally_reader *r)
{
	uint8_t version = rd_u8(r);

	if (r->bad || version == 0)
		return TALLY_ECORRUPT;
	return version > MSG_VERSION ? TALLY_EVERSION : 0;
}

static int msg_tail(const struct tally_reader *r)
{
	return r->bad || r->left ? TALLY_ECORRUPT : 0;
}

static void msg_put_str(const char *s, struct tally_buf *out)
{
	size_t len = strlen(s);

	tally_assert(len <= UINT8_MAX);
	tally_buf_u8(out, (uint8_t)len);
	tally_buf_put(out, s, len);
}

/* Accept only printable ASCII that needs no escaping in JSON, logs or
 * metrics. */
static void msg_get_str(struct tally_reader *r, char *out, size_t max)
{
	struct tally_bytes b = rd_bytes(r, rd_u8(r));

	if (b.len > max)
		r->bad = true;
	for (size_t i = 0; !r->bad && i < b.len; i++)
		if (b.p[i] < ' ' || b.p[i] > '~' || b.p[i] == '"' ||
		    b.p[i] == '\\')
			r->bad = true;
	if (r->bad)
		return;
	if (b.len)
		memcpy(out, b.p, b.len);
	out[b.len] = '\0';
}

const char *msg_role_name(enum msg_role role)
{
	static const char *const names[] = {"standby", "voter", "spare"};

	return names[role];
}

static enum msg_role msg_get_role(struct tally_reader *r)
{
	uint8_t role = rd_u8(r);

	if (role > MSG_ROLE_SPARE)
		r->bad = true;
	return r->bad ? MSG_ROLE_SPARE : (enum msg_role)role;
}

static void msg_get_raw(struct tally_reader *r, uint8_t *out, size_t len)
{
	struct tally_bytes b = rd_bytes(r, len);

	if (!r->bad)
		memcpy(out, b.p, len);
}

bool msg_name_is_valid(const char *name)
{
	static const char allowed[] = "abcdefghijklmnopqrstuvwxyz"
				      "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
	size_t len = strlen(name);

	return len <= MSG_NAME_MAX && *name != '-' &&
	       strspn(name, allowed) == len && strspn(name, "0123456789") < len;
}

static void msg_get_name(struct tally_reader *r, char out[MSG_NAME_MAX + 1])
{
	msg_get_str(r, out, MSG_NAME_MAX);
	if (!r->bad && *out && !msg_name_is_valid(out))
		r->bad = true;
}

static bool msg_get_bool(struct tally_reader *r)
{
	uint8_t value = rd_u8(r);

	if (value > 1)
		r->bad = true;
	return value;
}

static int64_t msg_get_clock(struct tally_reader *r)
{
	int64_t ms = (int64_t)rd_le64(r);

	if (ms > msg_clock_max || ms < -msg_clock_max)
		r->bad = true;
	return ms;
}

/* --- MSG_STATUS */

static uint8_t msg_status_flags(const struct msg_status *m)
{
	return (uint8_t)((m->is_ready ? STATUS_READY : 0) |
			 (m->is_diverged ? STATUS_DIVERGED : 0) |
			 (m->is_copying ? STATUS_COPYING : 0) |
			 (m->has_you ? STATUS_HAS_YOU : 0) |
			 (m->is_full ? STATUS_FULL : 0) |
			 (m->is_rehashed ? STATUS_REHASHED : 0) |
			 (m->is_stalled ? STATUS_STALLED : 0) |
			 (m->is_draining ? STATUS_DRAINING : 0));
}

void msg_status_encode(const struct msg_status *m, struct tally_buf *out)
{
	const uint64_t numbers[] = {m->id, m->term, m->leader_id,
	    m->commit_index, m->last_index, m->executed_index, m->visible_index,
	    m->revision};

	tally_assert(m->nhashes <= MSG_HASHES_MAX &&
		     m->nlags <= MSG_MEMBERS_MAX &&
		     m->nplaces <= MSG_MEMBERS_MAX);
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_u8(out, msg_status_flags(m));
	tally_buf_u8(out, m->copy_percent);
	tally_buf_u8(out, (uint8_t)m->your_role);
	for (size_t i = 0; i < sizeof(numbers) / sizeof(*numbers); i++)
		tally_buf_le64(out, numbers[i]);
	tally_buf_le32(out, m->format_min);
	tally_buf_le32(out, m->format_max);
	tally_buf_le32(out, m->format);
	msg_put_str(m->address, out);
	msg_put_str(m->version, out);
	tally_buf_u8(out, (uint8_t)m->nhashes);
	for (uint32_t i = 0; i < m->nhashes; i++) {
		tally_buf_le64(out, m->hashes[i].index);
		tally_buf_put(out, m->hashes[i].hash, MSG_STATE_HASH_LEN);
	}
	tally_buf_u8(out, (uint8_t)m->nlags);
	for (uint32_t i = 0; i < m->nlags; i++) {
		tally_buf_le64(out, m->lags[i].id);
		tally_buf_le64(out, m->lags[i].match_index);
		tally_buf_le32(out, m->lags[i].lag_ms);
		tally_buf_u8(out, m->lags[i].is_reachable);
	}
	tally_buf_le64(out, m->stamp);
	tally_buf_u8(out, (uint8_t)m->nplaces);
	for (uint32_t i = 0; i < m->nplaces; i++) {
		tally_buf_le64(out, m->places[i].id);
		tally_buf_le64(out, m->places[i].stamp);
		msg_put_str(m->places[i].address, out);
	}
	tally_buf_le64(out, (uint64_t)m->clock_ms);
	tally_buf_le64(out, (uint64_t)m->cluster_clock_ms);
	tally_buf_le64(out, m->uptime_ms);
	msg_put_str(m->name, out);
	tally_buf_u8(out, (uint8_t)m->nalarms);
	for (uint32_t i = 0; i < m->nalarms; i++) {
		msg_put_str(m->alarms[i].kind, out);
		msg_put_str(m->alarms[i].message, out);
	}
	tally_buf_le64(out, m->backup_ns);
	tally_buf_le64(out, m->backup_bytes);
	log_position_encode(m->committed, out);
	tally_buf_u8(out, (uint8_t)m->relation);
	tally_buf_u8(out, (uint8_t)((m->is_candidate ? STATUS_CANDIDATE : 0) |
				    (m->is_lagging ? STATUS_LAGGING : 0)));
	tally_buf_u8(out, m->has_chunk_counts);
	tally_buf_le64(out, m->chunks_missing);
	tally_buf_le64(out, m->chunks_lost);
	tally_buf_le64(out, m->disk_allowance);
	tally_buf_le64(out, m->disk_index);
	tally_buf_le64(out, m->blob_free_bytes);
}

static enum lineage_relation msg_get_relation(struct tally_reader *r)
{
	const uint8_t relation = rd_u8(r);

	r->bad |= relation > LINEAGE_CONFLICTS;
	return (enum lineage_relation)relation;
}

static void msg_status_numbers(struct tally_reader *r, struct msg_status *m)
{
	m->id = rd_le64(r);
	m->term = rd_le64(r);
	m->leader_id = rd_le64(r);
	m->commit_index = rd_le64(r);
	m->last_index = rd_le64(r);
	m->executed_index = rd_le64(r);
	m->visible_index = rd_le64(r);
	m->revision = rd_le64(r);
	m->format_min = rd_le32(r);
	m->format_max = rd_le32(r);
	m->format = rd_le32(r);
}

static void msg_status_lists(struct tally_reader *r, struct msg_status *m)
{
	m->nhashes = rd_u8(r);
	if (m->nhashes > MSG_HASHES_MAX)
		r->bad = true;
	for (uint32_t i = 0; !r->bad && i < m->nhashes; i++) {
		m->hashes[i].index = rd_le64(r);
		msg_get_raw(r, m->hashes[i].hash, MSG_STATE_HASH_LEN);
	}
	m->nlags = rd_u8(r);
	if (m->nlags > MSG_MEMBERS_MAX)
		r->bad = true;
	for (uint32_t i = 0; !r->bad && i < m->nlags; i++) {
		m->lags[i].id = rd_le64(r);
		m->lags[i].match_index = rd_le64(r);
		m->lags[i].lag_ms = rd_le32(r);
		m->lags[i].is_reachable = msg_get_bool(r);
	}
}

static void msg_status_places(struct tally_reader *r, struct msg_status *m)
{
	m->stamp = rd_le64(r);
	m->nplaces = rd_u8(r);
	if (m->nplaces > MSG_MEMBERS_MAX)
		r->bad = true;
	for (uint32_t i = 0; !r->bad && i < m->nplaces; i++) {
		m->places[i].id = rd_le64(r);
		m->places[i].stamp = rd_le64(r);
		msg_get_str(r, m->places[i].address, MSG_ADDRESS_MAX);
	}
}

static void msg_status_alarms(struct tally_reader *r, struct msg_status *m)
{
	m->nalarms = rd_u8(r);
	if (m->nalarms > MSG_ALARMS_MAX)
		r->bad = true;
	for (uint32_t i = 0; !r->bad && i < m->nalarms; i++) {
		msg_get_str(r, m->alarms[i].kind, MSG_ALARM_KIND_MAX);
		msg_get_str(r, m->alarms[i].message, MSG_ALARM_TEXT_MAX);
	}
}

int msg_status_decode(struct tally_bytes in, struct msg_status *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct msg_status m = {0};
	int err = msg_head(&r);
	uint8_t flags;

	if (err)
		return err;
	flags = rd_u8(&r);
	m.is_ready = flags & STATUS_READY;
	m.is_diverged = flags & STATUS_DIVERGED;
	m.is_copying = flags & STATUS_COPYING;
	m.has_you = flags & STATUS_HAS_YOU;
	m.is_full = flags & STATUS_FULL;
	m.is_rehashed = flags & STATUS_REHASHED;
	m.is_stalled = flags & STATUS_STALLED;
	m.is_draining = flags & STATUS_DRAINING;
	m.copy_percent = rd_u8(&r);
	m.your_role = msg_get_role(&r);
	msg_status_numbers(&r, &m);
	msg_get_str(&r, m.address, MSG_ADDRESS_MAX);
	msg_get_str(&r, m.version, MSG_PROGRAM_MAX);
	msg_status_lists(&r, &m);
	msg_status_places(&r, &m);
	m.clock_ms = msg_get_clock(&r);
	m.cluster_clock_ms = msg_get_clock(&r);
	m.uptime_ms = rd_le64(&r);
	msg_get_name(&r, m.name);
	msg_status_alarms(&r, &m);
	m.backup_ns = rd_le64(&r);
	m.backup_bytes = rd_le64(&r);
	m.committed = log_position_decode(&r);
	m.relation = msg_get_relation(&r);
	flags = rd_u8(&r);
	m.is_candidate = flags & STATUS_CANDIDATE;
	m.is_lagging = flags & STATUS_LAGGING;
	m.has_chunk_counts = msg_get_bool(&r);
	m.chunks_missing = rd_le64(&r);
	m.chunks_lost = rd_le64(&r);
	m.disk_allowance = rd_le64(&r);
	m.disk_index = rd_le64(&r);
	m.blob_free_bytes = rd_le64(&r);
	if (r.bad || m.copy_percent > 100)
		return TALLY_ECORRUPT;
	*out = m;
	return 0;
}

/* --- MSG_READ_INDEX, MSG_TERM */

void msg_read_encode(const struct msg_read *m, struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_le64(out, m->term);
	tally_buf_le64(out, m->index);
}

int msg_read_decode(struct tally_bytes in, struct msg_read *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct msg_read m;
	int err = msg_head(&r);

	if (err)
		return err;
	m.term = rd_le64(&r);
	m.index = rd_le64(&r);
	err = msg_tail(&r);
	if (!err)
		*out = m;
	return err;
}

void msg_term_encode(uint64_t term, struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_le64(out, term);
}

int msg_term_decode(struct tally_bytes in, uint64_t *out_term)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	int err = msg_head(&r);
	uint64_t term;

	if (err)
		return err;
	term = rd_le64(&r);
	err = msg_tail(&r);
	if (!err)
		*out_term = term;
	return err;
}

/* --- MSG_MEMBER, MSG_JOIN */

void msg_member_encode(const struct msg_member *m, struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_u8(out, (uint8_t)m->verb);
	tally_buf_u8(out, (uint8_t)m->role);
	tally_buf_u8(out, m->force ? MSG_MEMBER_FORCE : 0);
	tally_buf_le64(out, m->id);
	msg_put_str(m->address, out);
	msg_put_str(m->name, out);
	tally_buf_le64(out, m->replaces);
}

int msg_member_decode(struct tally_bytes in, struct msg_member *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct msg_member m = {0};
	int err = msg_head(&r);
	uint8_t verb, flags;

	if (err)
		return err;
	verb = rd_u8(&r);
	m.role = msg_get_role(&r);
	flags = rd_u8(&r);
	m.id = rd_le64(&r);
	msg_get_str(&r, m.address, MSG_ADDRESS_MAX);
	msg_get_name(&r, m.name);
	m.replaces = rd_le64(&r);
	err = msg_tail(&r);
	if (err || verb < MSG_ADD)
		return TALLY_ECORRUPT;
	if (verb > MSG_TRANSFER || flags > MSG_MEMBER_FORCE)
		return TALLY_EVERSION;
	m.verb = (enum msg_verb)verb;
	m.force = flags & MSG_MEMBER_FORCE;
	*out = m;
	return 0;
}

void msg_join_encode(const struct msg_join *m, struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_u8(
	    out, (uint8_t)((m->was_member ? MSG_JOIN_MEMBER : 0) |
			   (m->is_id_configured ? MSG_JOIN_ID : 0) |
			   (m->is_name_configured ? MSG_JOIN_NAME : 0)));
	tally_buf_le64(out, m->id);
	tally_buf_le32(out, m->format_min);
	tally_buf_le32(out, m->format_max);
	msg_put_str(m->address, out);
	msg_put_str(m->version, out);
	msg_put_str(m->name, out);
	tally_buf_le64(out, m->replaces);
	tally_buf_le64(out, m->uptime_ms);
	tally_buf_put(out, m->cluster, MSG_CLUSTER_LEN);
	log_position_encode(m->committed, out);
}

int msg_join_decode(struct tally_bytes in, struct msg_join *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct msg_join m = {0};
	uint8_t flags;
	int err = msg_head(&r);

	if (err)
		return err;
	flags = rd_u8(&r);
	m.was_member = flags & MSG_JOIN_MEMBER;
	m.is_id_configured = flags & MSG_JOIN_ID;
	m.is_name_configured = flags & MSG_JOIN_NAME;
	m.id = rd_le64(&r);
	m.format_min = rd_le32(&r);
	m.format_max = rd_le32(&r);
	msg_get_str(&r, m.address, MSG_ADDRESS_MAX);
	msg_get_str(&r, m.version, MSG_PROGRAM_MAX);
	msg_get_name(&r, m.name);
	m.replaces = rd_le64(&r);
	m.uptime_ms = rd_le64(&r);
	msg_get_raw(&r, m.cluster, MSG_CLUSTER_LEN);
	m.committed = log_position_decode(&r);
	if (r.bad || m.id == 0)
		return TALLY_ECORRUPT;
	*out = m;
	return 0;
}

void msg_lineage_encode(const struct msg_lineage *m, struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	log_position_encode(m->position, out);
	tally_buf_u8(out, (uint8_t)m->relation);
}

int msg_lineage_decode(struct tally_bytes in, struct msg_lineage *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct log_position position;
	enum lineage_relation relation;
	int err = msg_head(&r);

	if (err)
		return err;
	position = log_position_decode(&r);
	relation = msg_get_relation(&r);
	if (msg_tail(&r))
		return TALLY_ECORRUPT;
	*out = (struct msg_lineage){position, relation};
	return 0;
}

void msg_joined_encode(const struct msg_joined *m, struct tally_buf *out)
{
	tally_assert(m->npeers <= MSG_MEMBERS_MAX);
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_put(out, m->cluster, MSG_CLUSTER_LEN);
	tally_buf_le64(out, m->leader_id);
	tally_buf_u8(out, (uint8_t)m->npeers);
	for (uint32_t i = 0; i < m->npeers; i++) {
		tally_buf_le64(out, m->peers[i].id);
		tally_buf_u8(out, (uint8_t)m->peers[i].role);
		msg_put_str(m->peers[i].address, out);
	}
	tally_buf_le64(out, m->index);
}

int msg_joined_decode(struct tally_bytes in, struct msg_joined *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct msg_joined m = {0};
	int err = msg_head(&r);

	if (err)
		return err;
	msg_get_raw(&r, m.cluster, MSG_CLUSTER_LEN);
	m.leader_id = rd_le64(&r);
	m.npeers = rd_u8(&r);
	if (m.npeers > MSG_MEMBERS_MAX)
		return TALLY_ECORRUPT;
	for (uint32_t i = 0; !r.bad && i < m.npeers; i++) {
		m.peers[i].id = rd_le64(&r);
		m.peers[i].role = msg_get_role(&r);
		msg_get_str(&r, m.peers[i].address, MSG_ADDRESS_MAX);
	}
	m.index = rd_le64(&r);
	if (r.bad)
		return TALLY_ECORRUPT;
	*out = m;
	return 0;
}

void msg_discover_encode(const struct msg_discover *m, struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_le64(out, m->instance);
	tally_buf_le64(out, m->list_hash);
}

int msg_discover_decode(struct tally_bytes in, struct msg_discover *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct msg_discover m;
	int err = msg_head(&r);

	if (err)
		return err;
	m.instance = rd_le64(&r);
	m.list_hash = rd_le64(&r);
	err = msg_tail(&r);
	if (!err)
		*out = m;
	return err;
}

/* --- MSG_SNAPSHOT_* */

void msg_snapshot_encode(const struct msg_snapshot *m, struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_le64(out, m->index);
	tally_buf_le64(out, m->id);
	tally_buf_le64(out, m->size);
	tally_buf_u8(out, m->is_verified);
}

int msg_snapshot_decode(struct tally_bytes in, struct msg_snapshot *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct msg_snapshot m = {0};
	int err = msg_head(&r);

	if (err)
		return err;
	m.index = rd_le64(&r);
	m.id = rd_le64(&r);
	m.size = rd_le64(&r);
	m.is_verified = msg_get_bool(&r);
	err = msg_tail(&r);
	if (!err)
		*out = m;
	return err;
}

void msg_range_encode(const struct msg_range *m, struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_le64(out, m->id);
	tally_buf_le64(out, m->offset);
	tally_buf_le32(out, m->len);
}

int msg_range_decode(struct tally_bytes in, struct msg_range *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct msg_range m;
	int err = msg_head(&r);

	if (err)
		return err;
	m.id = rd_le64(&r);
	m.offset = rd_le64(&r);
	m.len = rd_le32(&r);
	err = msg_tail(&r);
	if (!err)
		*out = m;
	return err;
}

void msg_chunks_encode(const struct msg_chunks *m, struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_le32(out, m->n);
	tally_buf_put(out, m->hashes, (size_t)m->n * MSG_HASH_LEN);
	tally_buf_put(out, m->data.p, m->data.len);
}

int msg_chunks_decode(struct tally_bytes in, struct msg_chunks *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct msg_chunks m;
	int err = msg_head(&r);

	if (err)
		return err;
	m.n = rd_le32(&r);
	if (r.bad || m.n == 0 || m.n > r.left / MSG_HASH_LEN)
		return TALLY_ECORRUPT;
	m.hashes = rd_bytes(&r, (size_t)m.n * MSG_HASH_LEN).p;
	m.data = tally_bytes(r.p, r.left);
	*out = m;
	return 0;
}

void msg_text(struct tally_bytes in, char out[MSG_TEXT_MAX + 1])
{
	size_t len = in.len < MSG_TEXT_MAX ? in.len : MSG_TEXT_MAX;

	for (size_t i = 0; i < len; i++)
		out[i] = in.p[i] < ' ' || in.p[i] > '~' ? '?' : (char)in.p[i];
	out[len] = '\0';
}

/* --- MSG_FORWARD */

void msg_list_begin(struct tally_buf *out)
{
	tally_buf_u8(out, MSG_VERSION);
	tally_buf_le32(out, 0); /* count, in msg_list_end */
}

void msg_list_end(struct tally_buf *out, size_t begin, uint32_t count)
{
	tally_assert(count <= MSG_OPS_MAX);
	if (!out->err)
		put_le32(out->p + begin + 1, count);
}

int msg_list_decode(
    struct tally_bytes in, uint32_t *out_count, struct tally_reader *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	int err = msg_head(&r);
	uint32_t count;

	if (err)
		return err;
	count = rd_le32(&r);
	if (r.bad || count > MSG_OPS_MAX)
		return TALLY_ECORRUPT;
	*out_count = count;
	*out = r;
	return 0;
}

void msg_op_encode(const struct msg_op *m, struct tally_buf *out)
{
	tally_buf_u8(out, (m->grows ? MSG_OP_GROWS : 0) |
			      (m->is_awaited ? MSG_OP_AWAITED : 0));
	tally_buf_le32(out, (uint32_t)m->op.len);
	tally_buf_put(out, m->op.p, m->op.len);
}

int msg_op_decode(struct tally_reader *in, struct msg_op *out)
{
	uint8_t flags = rd_u8(in);
	struct tally_bytes op = rd_bytes(in, rd_le32(in));
	struct tally_reader r = tally_reader(op.p, op.len);
	struct cmd c;
	int err;

	if (in->bad || op.len > MSG_OP_MAX)
		return TALLY_ECORRUPT;
	if (flags > (MSG_OP_GROWS | MSG_OP_AWAITED))
		return TALLY_EVERSION;
	err = cmd_decode(&r, &c);
	if (err)
		return err;
	if (r.left || c.type == CMD_COMPARE || c.type == CMD_GET)
		return TALLY_ECORRUPT;
	if (c.type == CMD_TXN && cmd_txn_check(c.txn.steps))
		return TALLY_ECORRUPT;
	*out = (struct msg_op){.grows = flags & MSG_OP_GROWS,
	    .op = op,
	    .is_awaited = flags & MSG_OP_AWAITED};
	return 0;
}

void msg_done_encode(
    int err, const struct cmd_result *result, struct tally_buf *out)
{
	tally_buf_le32(out, (uint32_t)err);
	if (!err)
		cmd_result_encode(result, out);
}

void msg_when_encode(const struct cmd_result *result, struct tally_buf *out)
{
	tally_buf_le64(out, (uint64_t)result->time_ns);
	tally_buf_le64(out, result->was_revision);
}

void msg_when_decode(struct tally_reader *in, struct cmd_result *result)
{
	result->time_ns = (int64_t)rd_le64(in);
	result->was_revision = rd_le64(in);
	if (in->bad)
		result->time_ns = (int64_t)(result->was_revision = 0);
}

void msg_stages_encode(const struct msg_stages *m, struct tally_buf *out)
{
	tally_buf_le32(out, m->replicate_us);
	tally_buf_le32(out, m->wait_us);
	tally_buf_le32(out, m->apply_us);
	tally_buf_le32(out, m->cost_us);
}

bool msg_stages_decode(struct tally_reader *in, struct msg_stages *out)
{
	out->replicate_us = rd_le32(in);
	out->wait_us = rd_le32(in);
	out->apply_us = rd_le32(in);
	out->cost_us = rd_le32(in);
	return !in->bad;
}

int msg_done_decode(
    struct tally_reader *in, int *out_err, struct cmd_result *result)
{
	int32_t err = (int32_t)rd_le32(in);

	if (in->bad || err > 0)
		return TALLY_ECORRUPT;
	*out_err = err;
	return err ? 0 : cmd_result_decode(in, result);
}
