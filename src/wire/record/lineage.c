// SPDX-License-Identifier: Apache-2.0
/* Positions in the log, and their comparison with the lineage of a store. */
#include <config.h>

#include "wire/record/lineage.h"

#include <string.h>

enum { SEQ_EPOCH_SHIFT = 32 };

uint64_t lineage_seq_base(uint32_t epoch)
{
	return (uint64_t)epoch << SEQ_EPOCH_SHIFT;
}

struct log_position lineage_position(uint64_t index, uint64_t seq)
{
	return (struct log_position){index, (uint32_t)(seq >> SEQ_EPOCH_SHIFT)};
}

/* A counter that overflows begins another epoch, with number 0. */
bool lineage_may_follow(struct log_position prev, uint64_t seq)
{
	return (uint32_t)seq <= 1 || seq >> SEQ_EPOCH_SHIFT == prev.epoch;
}

struct log_position lineage_later(struct log_position a, struct log_position b)
{
	return b.index > a.index ? b : a;
}

struct log_position lineage_end(const struct lineage *l)
{
	if (!l->n)
		return (struct log_position){0};
	return (struct log_position){
	    l->epochs[l->n - 1].last, l->epochs[l->n - 1].epoch};
}

void lineage_add(struct lineage *l, struct log_position at)
{
	const struct log_position end = lineage_end(l);

	if (at.index <= end.index)
		return;
	if (l->n && at.epoch == end.epoch) {
		l->epochs[l->n - 1].last = at.index;
		return;
	}
	if (l->n == LINEAGE_EPOCHS_MAX)
		memmove(l->epochs, l->epochs + 1, --l->n * sizeof(*l->epochs));
	l->epochs[l->n++] =
	    (struct lineage_epoch){at.epoch, at.index, at.index};
}

enum lineage_relation lineage_relate(
    const struct lineage *l, uint64_t applied_index, struct log_position at)
{
	if (!at.index)
		return LINEAGE_INCLUDES;
	if (at.index > applied_index && at.index > lineage_end(l).index)
		return LINEAGE_BEHIND;
	for (uint32_t i = l->n; i-- > 0 && l->epochs[i].last >= at.index;)
		if (l->epochs[i].first <= at.index &&
		    l->epochs[i].epoch == at.epoch)
			return LINEAGE_INCLUDES;
	return LINEAGE_CONFLICTS;
}

void log_position_encode(struct log_position at, struct tally_buf *out)
{
	tally_buf_le64(out, at.index);
	tally_buf_le32(out, at.epoch);
}

struct log_position log_position_decode(struct tally_reader *r)
{
	struct log_position at;

	at.index = rd_le64(r);
	at.epoch = rd_le32(r);
	return at;
}

void lineage_epoch_encode(
    const struct lineage_epoch *e, uint8_t out[LINEAGE_EPOCH_LEN])
{
	put_le32(out, e->epoch);
	put_le64(out + 4, e->first);
	put_le64(out + 12, e->last);
}

struct lineage_epoch lineage_epoch_decode(struct tally_reader *r)
{
	struct lineage_epoch e;

	e.epoch = rd_le32(r);
	e.first = rd_le64(r);
	e.last = rd_le64(r);
	return e;
}
