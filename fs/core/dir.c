// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/dir.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "fs/core/trimmer.h"

void dir_init(struct dir *d)
{
	*d = (struct dir){0};
	tally_buf_init(&d->records, DIR_BYTES_MAX);
	tally_buf_init(&d->offsets, DIR_BYTES_MAX);
}

void dir_fini(struct dir *d)
{
	tally_buf_fini(&d->records);
	tally_buf_fini(&d->offsets);
}

static size_t dir_count(const struct dir *d)
{
	return d->offsets.len / 8;
}

void dir_add(
    struct dir *d, const char *name, uint64_t ino, enum tally_kind kind)
{
	dir_add_attr(d, name, &(struct tally_attr){.kind = kind, .ino = ino});
}

void dir_add_attr(
    struct dir *d, const char *name, const struct tally_attr *attr)
{
	tally_buf_le64(&d->offsets, d->records.len);
	tally_attr_put(attr, &d->records);
	tally_buf_le16(&d->records, (uint16_t)strlen(name));
	tally_buf_str(&d->records, name);
}

/* Consume one record and return its name. A failure sets r->bad. */
static struct tally_bytes take_record(
    struct tally_reader *r, struct dir_entry *out)
{
	struct tally_bytes name;
	unsigned len;

	if (tally_attr_take(r, &out->attr))
		r->bad = true;
	len = rd_le16(r);
	name = rd_bytes(r, len & ~(unsigned)TALLY_LIST_VALUE);
	out->value = !r->bad && (len & TALLY_LIST_VALUE)
			 ? rd_bytes(r, out->attr.size)
			 : tally_bytes(NULL, 0);
	return name;
}

/* Validate and index the records from offset start. */
static int index_records(struct dir *d, size_t start)
{
	struct tally_reader r;
	struct dir_entry e;

	if (d->records.err || start == d->records.len)
		return d->records.err;
	r = tally_reader(d->records.p + start, d->records.len - start);
	while (r.left) {
		tally_buf_le64(&d->offsets, d->records.len - r.left);
		if (tally_path_check_name(take_record(&r, &e)) || r.bad)
			return TALLY_EIO;
	}
	return d->offsets.err;
}

int dir_add_records(struct dir *d, struct tally_bytes records)
{
	size_t start = d->records.len;

	tally_buf_put(&d->records, records.p, records.len);
	return index_records(d, start);
}

int dir_fetch(struct fs *fs, struct caller *c, const struct remote_at *at,
    struct remote_page *page, struct dir *d)
{
	struct dir_entry last = {.name = ""};
	struct remote_page next = {.after = last.name};
	size_t start;
	int err;

	do {
		start = d->records.len;
		err = remote_list(
		    fs->remote, c, at, page ? page : &next, &d->records);
		if (!d->seen.revision)
			d->seen = c->seen;
		if (!err)
			err = index_records(d, start);
	} while (!err && next.more && d->records.len > start &&
		 dir_get(d, dir_count(d) - 1, &last));
	return err;
}

bool dir_get(const struct dir *d, uint64_t index, struct dir_entry *out)
{
	struct tally_bytes name;
	struct tally_reader r;
	uint64_t offset;

	if (index >= dir_count(d) || d->records.err)
		return false;
	offset = get_le64(d->offsets.p + index * 8);
	r = tally_reader(d->records.p + offset, d->records.len - offset);
	name = take_record(&r, out);
	if (r.bad)
		return false;
	memcpy(out->name, name.p, name.len);
	out->name[name.len] = '\0';
	out->seen = d->seen;
	return true;
}

/* --- open directories; the kernel serializes reads of one handle */

static void dir_free(struct handle *h)
{
	if (h->data)
		dir_fini(h->data);
	free(h->data);
	h->data = NULL;
}

static int dir_release(struct fs *fs, struct caller *c, struct handle *h)
{
	const size_t names = h->data ? dir_count(h->data) : 0;

	(void)c;
	dir_free(h);
	trimmer_count_freed(fs->trimmer, names);
	return 0;
}

int dir_open(struct fs *fs, struct caller *c, struct handle *h)
{
	static const struct file_ops ops = {
	    .release = dir_release, .free = dir_free};

	(void)fs;
	(void)c;
	h->ops = &ops;
	return 0;
}

static int dir_load(struct fs *fs, struct caller *c, struct handle *h)
{
	struct dir *d = tally_new(struct dir);
	int err;

	dir_free(h);
	dir_init(d);
	h->data = d;
	err = h->inode->ops->list(fs, c, h->inode, d);
	if (!err && (d->records.err || d->offsets.err))
		err = TALLY_ENOMEM;
	if (err)
		dir_free(h);
	return err;
}

static void get_dot(
    struct fs *fs, struct inode *n, bool is_parent, struct dir_entry *out)
{
	struct inode *parent = is_parent ? inode_parent(fs->inodes, n) : NULL;

	*out = (struct dir_entry){.name = {'.', is_parent ? '.' : '\0'},
	    .attr = {.kind = TALLY_KIND_DIR,
		.ino = inode_st_ino(parent ? parent : n)}};
	inode_put(fs->inodes, parent);
}

int dir_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t position,
    bool (*visit)(const struct dir_entry *e, uint64_t next, void *arg),
    void *arg)
{
	int err = position && h->data ? 0 : dir_load(fs, c, h);
	struct dir_entry e;

	for (; !err; position++) {
		if (position < 2)
			get_dot(fs, h->inode, position == 1, &e);
		else if (!dir_get(h->data, position - 2, &e))
			break;
		if (!visit(&e, position + 1, arg))
			break;
	}
	return err;
}
