// SPDX-License-Identifier: Apache-2.0
/* Decides from copies of all states which past entries a user may read. */
#include <config.h>

#include "unit/src/fsm/past_model.h"

#include <sys/param.h>

#include "fsm/query.h"

const struct entry *find(const struct state *s, struct tally_bytes key)
{
	for (size_t i = 0; i < s->count; i++)
		if (tally_bytes_eq(s->records[i].key, key))
			return &s->records[i].e;
	return nullptr;
}

uint64_t ino_of(const struct state *s, struct tally_bytes key)
{
	const struct entry *e = find(s, key);

	return e ? e->ino : 0;
}

bool has_entries(const struct state *s, struct tally_bytes dir)
{
	for (size_t i = 0; i < s->count; i++)
		if (s->records[i].key.len > dir.len &&
		    tally_bytes_starts(s->records[i].key, dir) &&
		    s->records[i].key.p[dir.len] == '/')
			return true;
	return false;
}

const struct cmd_caller user = {
    .uid = USER, .gid = USER, .flags = CMD_CALLER_CHECK_MODES};

static bool grants(const struct entry *e, unsigned want)
{
	struct tally_attr a;

	entry_attr(e, &a);
	return !query_check_mode(
	    &user, &a, a.kind == TALLY_KIND_DIR ? want : QUERY_READ);
}

/* An entry is closed if it was so when it last had its path. It is open if all
 * that have had the path since the point were. */
static enum verdict judge_entry(const struct state *point,
    const struct state *now, struct tally_bytes key, unsigned want)
{
	const struct entry *first = find(point, key);
	bool is_open = true, is_closed = false, is_exempt = false;

	for (const struct state *s = point; s <= now; s++) {
		const struct entry *e = s->is_known ? find(s, key) : nullptr;

		if (!s->is_known)
			return MAY_PASS;
		/* A directory may lose its record without leaving. */
		is_exempt |=
		    e ? e->uid == USER
		      : key.len == ENTRY_KEY_HEAD_LEN || has_entries(s, key);
		is_open &= !e || grants(e, want);
		if (e && first && e->ino == first->ino)
			is_closed = !grants(e, want);
	}
	if (is_closed && !is_exempt)
		return MUST_FAIL;
	return is_open ? MUST_PASS : MAY_PASS;
}

/* Report whether another user's file has left its path for good, while such a
 * directory above it was closed. */
static bool has_left_closed_directory(
    const struct state *point, const struct state *now, struct tally_bytes key)
{
	const struct entry *e = find(point, key);
	const struct state *last = point;

	if (!last->is_known || !e || e->kind == TALLY_KIND_DIR)
		return false;
	for (const struct state *s = last + 1; s <= now; s++) {
		if (!s->is_known)
			return false;
		if (ino_of(s, key) != e->ino)
			continue;
		if (s != ++last)
			return false;
	}
	e = find(last, key);
	if (last == now || !e || e->uid == USER)
		return false;
	for (size_t len = ENTRY_KEY_HEAD_LEN; len < key.len; len++) {
		const struct entry *dir = find(last, tally_bytes(key.p, len));

		if (dir && key.p[len] == '/' && dir->uid != USER &&
		    !grants(dir, QUERY_SEARCH))
			return true;
	}
	return false;
}

/* A file is closed if it is so now, under any name. It is open if it has been
 * so under all of its names since the point. */
static enum verdict judge_inode(
    const struct state *point, const struct state *now, struct tally_bytes key)
{
	const struct entry *first = find(point, key);
	bool is_open = true, is_closed = false, is_exempt = false;

	if (!first || first->kind == TALLY_KIND_DIR)
		return MUST_PASS;
	for (const struct state *s = point; s <= now; s++) {
		if (!s->is_known)
			return MAY_PASS;
		for (const struct record *r = s->records;
		     r < s->records + s->count; r++) {
			const struct entry *e = find(s, r->key);

			if (!e || e->ino != first->ino)
				continue;
			is_exempt |= e->uid == USER;
			is_open &= grants(e, QUERY_READ);
			is_closed |= s == now && !grants(e, QUERY_READ);
		}
	}
	if (is_closed && !is_exempt)
		return MUST_FAIL;
	return is_open ? MUST_PASS : MAY_PASS;
}

enum verdict judge_path(
    const struct state *point, const struct state *now, struct tally_bytes key)
{
	enum verdict all = judge_entry(point, now, key, QUERY_READ);

	for (size_t len = ENTRY_KEY_HEAD_LEN; len < key.len; len++)
		if (len == ENTRY_KEY_HEAD_LEN || key.p[len] == '/')
			all = MAX(
			    all, judge_entry(point, now,
				     tally_bytes(key.p, len), QUERY_SEARCH));
	all = MAX(all, judge_inode(point, now, key));
	return has_left_closed_directory(point, now, key) ? MUST_FAIL : all;
}
