// SPDX-License-Identifier: Apache-2.0
/* Scanning a log directory: metadata, snapshots and the segment sequence. */
#include <config.h>

#include "offline/raftdir_priv.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"

enum {
	RAFTDIR_METADATA_LEN = 32,
	RAFTDIR_META_HEAD_LEN = 32, /* of a snapshot's .meta */
	RAFTDIR_FILES_MAX = 1 << 20,
};

/* A parsed segment file name. */
struct raftdir_name {
	uint64_t first; /* for an open segment, its counter */
	uint64_t last;  /* 0: open */
	char name[RAFTDIR_NAME_MAX];
};

struct raftdir_names {
	struct raftdir_name *p;
	size_t n;
	size_t cap;
	char snapshot[RAFTDIR_NAME_MAX]; /* the newest */
};

void raftdir_defect(struct raftdir *d, enum raftdir_state state,
    const char *file, uint64_t offset, const char *why)
{
	if (d->state >= state)
		return;
	d->state = state;
	d->offset = offset;
	(void)snprintf(d->file, sizeof(d->file), "%s", file);
	(void)snprintf(d->why, sizeof(d->why), "%s", why);
}

const char *raftdir_role_name(enum raftdir_role role)
{
	static const char *const names[] = {"standby", "voter", "spare"};

	return role <= RAFTDIR_SPARE ? names[role] : "unknown";
}

int raftdir_conf_decode(struct tally_bytes in, struct raftdir_conf *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	uint64_t n;

	*out = (struct raftdir_conf){0};
	if (rd_u8(&r) != 1)
		return TALLY_ECORRUPT;
	n = rd_le64(&r);
	if (r.bad || n > RAFTDIR_MEMBERS_MAX)
		return TALLY_ECORRUPT;
	for (; out->n < n; out->n++) {
		struct raftdir_member *m = &out->members[out->n];
		const uint8_t *end;
		uint8_t role;

		m->id = rd_le64(&r);
		end = r.left ? memchr(r.p, 0, r.left) : NULL;
		if (r.bad || !end || end - r.p > RAFTDIR_ADDRESS_MAX)
			return TALLY_ECORRUPT;
		memcpy(m->address, r.p, (size_t)(end - r.p) + 1);
		(void)rd_bytes(&r, (size_t)(end - r.p) + 1);
		role = rd_u8(&r);
		if (r.bad || role > RAFTDIR_SPARE)
			return TALLY_ECORRUPT;
		m->role = role;
	}
	return 0;
}

int raftdir_open(int dirfd, const char *name, struct raftdir_file *out)
{
	int fd = openat(dirfd, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
	struct stat st;

	if (fd < 0) /* TALLY_EIO would blame the file */
		return errno == EMFILE || errno == ENFILE
			   ? TALLY_EAGAIN
			   : tally_err_from_errno(errno);
	if (fstat(fd, &st) < 0 || !S_ISREG(st.st_mode)) {
		(void)close(fd);
		return TALLY_ECORRUPT;
	}
	*out = (struct raftdir_file){.fd = fd, .len = (uint64_t)st.st_size};
	return 0;
}

/* Record an I/O error on a file, such as a bad sector, as a defect. */
static int absorb_io_error(struct raftdir *d, const char *name, int err)
{
	if (err != TALLY_EIO)
		return err;
	raftdir_defect(d, RAFTDIR_CORRUPT, name, 0, "input/output error");
	return 0;
}

/* --- term and vote */

/* A short file is the result of a crash while it was being created. */
static int metadata_read(
    int dirfd, const char *name, struct raftdir *d, uint64_t *version)
{
	uint8_t raw[RAFTDIR_METADATA_LEN];
	struct raftdir_file f;
	int err = raftdir_open(dirfd, name, &f);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	err = f.len < sizeof(raw) ? TALLY_ECORRUPT
				  : raftdir_read(&f, 0, raw, sizeof(raw));
	(void)close(f.fd);
	if (err == TALLY_ECORRUPT) {
		raftdir_defect(d, RAFTDIR_TORN, name, f.len, "truncated");
		return 0;
	}
	if (err)
		return err;
	if (f.len > sizeof(raw) || get_le64(raw) != RAFTDIR_FORMAT ||
	    get_le64(raw + 8) == 0) {
		raftdir_defect(d, RAFTDIR_CORRUPT, name, 0,
		    "invalid term and vote record");
		return 0;
	}
	if (get_le64(raw + 8) > *version) {
		*version = get_le64(raw + 8);
		d->term = get_le64(raw + 16);
		d->vote = get_le64(raw + 24);
	}
	return 0;
}

static int metadata_scan(int dirfd, struct raftdir *out)
{
	static const char *const names[] = {"metadata1", "metadata2"};
	uint64_t version = 0;
	int err = 0;

	for (size_t i = 0; !err && i < 2; i++)
		err = absorb_io_error(out, names[i],
		    metadata_read(dirfd, names[i], out, &version));
	return err;
}

/* --- snapshots */

bool raftdir_parse_snapshot(
    const char *name, struct raftdir_snapshot *out, bool *is_meta)
{
	int end = 0;

	*out = (struct raftdir_snapshot){0};
	if (sscanf(name, "snapshot-%" SCNu64 "-%" SCNu64 "-%" SCNu64 "%n",
		&out->term, &out->index, &out->timestamp, &end) != 3 ||
	    !end)
		return false;
	*is_meta = strcmp(name + end, ".meta") == 0;
	return *is_meta || !name[end];
}

bool raftdir_snapshot_matches(
    const struct raftdir_snapshot *s, const uint8_t *cluster_id)
{
	return s->len == RAFTDIR_DESC_LEN &&
	       get_le32(s->data) == RAFTDIR_DESC_MAGIC &&
	       get_le64(s->data + 8) == s->index &&
	       memcmp(s->data + RAFTDIR_DESC_CLUSTER_AT, cluster_id,
		   RAFTDIR_CLUSTER_LEN) == 0;
}

/* The data file is named like the .meta file without the suffix. */
static void snapshot_data_name(const char *meta, char out[RAFTDIR_NAME_MAX])
{
	(void)snprintf(out, RAFTDIR_NAME_MAX, "%.*s",
	    (int)(strlen(meta) - strlen(".meta")), meta);
}

/* A snapshot without data was interrupted by a crash; libraft ignores it. */
static bool snapshot_has_data(int dirfd, const char *meta)
{
	char data[RAFTDIR_NAME_MAX];
	struct stat st;

	snapshot_data_name(meta, data);
	return fstatat(dirfd, data, &st, AT_SYMLINK_NOFOLLOW) == 0 &&
	       st.st_size > 0;
}

static bool snapshot_is_newer(
    const struct raftdir_snapshot *a, const struct raftdir_snapshot *b)
{
	if (a->term != b->term)
		return a->term > b->term;
	if (a->index != b->index)
		return a->index > b->index;
	return a->timestamp > b->timestamp;
}

static int snapshot_read_conf(
    const struct raftdir_file *f, struct raftdir_conf *out)
{
	uint8_t head[RAFTDIR_META_HEAD_LEN];
	uint8_t *p;
	uint64_t len;
	int err = raftdir_read(f, 0, head, sizeof(head));

	if (err)
		return err;
	len = get_le64(head + 24);
	if (get_le64(head) != RAFTDIR_FORMAT || len > RAFTDIR_CONF_MAX)
		return TALLY_ECORRUPT;
	p = tally_try_alloc((size_t)len + 1);
	err = p ? raftdir_read(f, sizeof(head), p, (size_t)len) : TALLY_ENOMEM;
	if (!err &&
	    raftdir_crc(p, (size_t)len, raftdir_crc(head + 16, 16, 0)) !=
		(uint32_t)get_le64(head + 8))
		err = TALLY_ECORRUPT;
	if (!err)
		err = raftdir_conf_decode(tally_bytes(p, (size_t)len), out);
	if (!err)
		out->index = get_le64(head + 16);
	free(p);
	return err;
}

static int snapshot_read(int dirfd, const char *name, struct raftdir *d,
    struct raftdir_snapshot *out, struct raftdir_conf *conf)
{
	char data[RAFTDIR_NAME_MAX];
	struct raftdir_file meta, f = {0};
	bool is_meta;
	int err = raftdir_open(dirfd, name, &meta);

	if (!err) {
		err = snapshot_read_conf(&meta, conf);
		(void)close(meta.fd);
	}
	if (!err) {
		(void)raftdir_parse_snapshot(name, out, &is_meta);
		snapshot_data_name(name, data);
		err = raftdir_open(dirfd, data, &f);
	}
	if (!err) {
		out->len =
		    f.len < RAFTDIR_DATA_MAX ? (size_t)f.len : RAFTDIR_DATA_MAX;
		err = raftdir_read(&f, 0, out->data, out->len);
		(void)close(f.fd);
	}
	if (err == TALLY_ECORRUPT || err == TALLY_ENOTFOUND ||
	    err == TALLY_EIO) {
		raftdir_defect(d, RAFTDIR_CORRUPT, name, 0, "invalid snapshot");
		return TALLY_ECORRUPT;
	}
	return err;
}

/* --- directory scan */

static int names_add(struct raftdir_names *l, const struct raftdir_name *n)
{
	struct raftdir_name *p = l->p;

	if (l->n == l->cap) {
		l->cap = l->cap ? 2 * l->cap : 64;
		if (l->cap > RAFTDIR_FILES_MAX)
			return TALLY_ETOOBIG;
		p = tally_try_realloc(l->p, l->cap * sizeof(*p));
		if (!p)
			return TALLY_ENOMEM;
		l->p = p;
	}
	p[l->n++] = *n;
	return 0;
}

static int names_of_segment(struct raftdir_names *l, const char *name)
{
	struct raftdir_name n = {0};
	int end = 0;

	if (snprintf(n.name, sizeof(n.name), "%s", name) >= (int)sizeof(n.name))
		return 0;
	if (sscanf(name, "open-%" SCNu64 "%n", &n.first, &end) == 1 && end &&
	    !name[end])
		return names_add(l, &n);
	if (sscanf(name, "%16" SCNu64 "-%16" SCNu64 "%n", &n.first, &n.last,
		&end) == 2 &&
	    end && !name[end] && n.first && n.last >= n.first)
		return names_add(l, &n);
	return 0;
}

static int names_read(int fd, struct raftdir_names *l, struct raftdir *d)
{
	struct raftdir_snapshot s, best = {0};
	DIR *dir = fdopendir(dup(fd));
	const struct dirent *e;
	bool is_meta;
	int err = 0;

	if (!dir)
		return tally_err_from_errno(errno);
	while (!err && (e = readdir(dir))) {
		if (strlen(e->d_name) >= RAFTDIR_NAME_MAX)
			continue;
		if (!raftdir_parse_snapshot(e->d_name, &s, &is_meta)) {
			err = names_of_segment(l, e->d_name);
			continue;
		}
		if (!is_meta || !snapshot_has_data(fd, e->d_name))
			continue;
		d->n_snapshots++;
		if (snapshot_is_newer(&s, &best)) {
			best = s;
			memcpy(l->snapshot, e->d_name, strlen(e->d_name) + 1);
		}
	}
	(void)closedir(dir);
	return err;
}

static int names_compare(const void *x, const void *y)
{
	const struct raftdir_name *a = x;
	const struct raftdir_name *b = y;

	if (!a->last != !b->last)
		return a->last ? -1 : 1;
	return (a->first > b->first) - (a->first < b->first);
}

static int scan_segment(
    struct raftdir_ctx *c, int fd, const struct raftdir_name *n)
{
	struct raftdir *d = c->out;
	struct raftdir_file f;
	uint64_t last = d->last_index;
	int err;

	if (n->last) {
		d->n_closed++;
		/* A crash during the installation of a snapshot can leave
		 * obsolete segments before it, which libraft skips. */
		if (n->first < c->next ||
		    (n->first > c->next && n->first > d->snapshot.index + 1))
			raftdir_defect(d, RAFTDIR_CORRUPT, n->name, 0,
			    "preceding entries are missing");
		if (n->first != c->next)
			c->term = 0;
		c->next = n->first;
	} else if (c->next == 0) {
		c->next = d->snapshot.index + 1;
	}
	err = raftdir_open(fd, n->name, &f);
	if (err == TALLY_ECORRUPT) {
		raftdir_defect(
		    d, RAFTDIR_CORRUPT, n->name, 0, "not a regular file");
		return 0;
	}
	if (err)
		return err;
	if (d->state == RAFTDIR_TORN && !n->last &&
	    strncmp(d->file, "open-", 5) == 0) {
		/* Entries after a torn segment cannot result from a crash. */
		enum raftdir_state was = d->state;
		uint64_t next = c->next;

		err = raftdir_segment(c, &f, n->name, 0);
		if (c->next != next) {
			d->state = RAFTDIR_SOUND;
			raftdir_defect(d, RAFTDIR_CORRUPT, n->name, 0,
			    "entries follow a truncated segment");
			d->last_index = last;
		} else {
			d->state = was;
		}
	} else {
		err = raftdir_segment(c, &f, n->name, n->last);
		if (n->last) /* even if some of its entries are unreadable */
			c->next = n->last + 1;
	}
	(void)close(f.fd);
	return err;
}

static int scan_fd(int fd, struct raftdir_ctx *c)
{
	struct raftdir_names names = {0};
	struct raftdir *d = c->out;
	int err = names_read(fd, &names, d);

	if (!err)
		err = metadata_scan(fd, d);
	if (!err && names.snapshot[0]) {
		err = snapshot_read(
		    fd, names.snapshot, d, &d->snapshot, &d->conf);
		if (err == TALLY_ECORRUPT) {
			d->snapshot = (struct raftdir_snapshot){0};
			err = 0;
		}
		d->last_index = d->snapshot.index;
		d->last_term = d->snapshot.term;
	}
	if (names.n)
		qsort(names.p, names.n, sizeof(*names.p), names_compare);
	for (size_t i = 0; !err && i < names.n && !c->is_done; i++) {
		const struct raftdir_name *n = &names.p[i];

		err = scan_segment(c, fd, n);
		c->is_misplaced |= err == TALLY_EIO && !n->last;
		err = absorb_io_error(d, n->name, err);
	}
	free(names.p);
	return err;
}

int raftdir_scan(const char *dir, raftdir_entry_fn on_entry, void *arg,
    struct raftdir *out, struct tally_errmsg *msg)
{
	struct raftdir_ctx c = {.out = out, .on_entry = on_entry, .arg = arg};
	int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	int err = 0;

	*out = (struct raftdir){0};
	tally_buf_init(&c.fingerprints, SIZE_MAX);
	if (fd < 0)
		err = tally_err_from_errno(errno);
	if (!err)
		err = scan_fd(fd, &c);
	tally_buf_fini(&c.fingerprints);
	if (fd >= 0)
		(void)close(fd);
	if (err)
		return tally_fail(
		    msg, err, "raft log %s: %s", dir, tally_err_text(err));
	return 0;
}

/* Delete the closed segments, unless one reaches the snapshot. */
static int drop_closed(int fd, struct raftdir *d)
{
	struct raftdir_names names = {0};
	int err = names_read(fd, &names, d);

	for (size_t i = 0; i < names.n; i++)
		if (names.p[i].last >= d->snapshot.index)
			names.n = 0;
	for (size_t i = 0; !err && i < names.n; i++)
		if (names.p[i].last && unlinkat(fd, names.p[i].name, 0) < 0)
			err = tally_err_from_errno(errno);
	if (!err && names.n && fsync(fd) < 0)
		err = tally_err_from_errno(errno);
	free(names.p);
	return err;
}

int raftdir_drop_superseded(const char *dir, struct tally_errmsg *msg)
{
	struct raftdir *d = tally_new(struct raftdir);
	int err = raftdir_scan(dir, NULL, NULL, d, msg);

	/* The closed segments determine the indexes of an open one. */
	if (!err && d->state != RAFTDIR_CORRUPT && d->n_closed && !d->n_open) {
		const int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

		err = fd < 0 ? tally_err_from_errno(errno) : drop_closed(fd, d);
		if (fd >= 0)
			(void)close(fd);
		if (err)
			err = tally_fail(msg, err,
			    "raft log %s: cannot delete obsolete segments: %s",
			    dir, tally_err_text(err));
	}
	free(d);
	return err;
}

bool raftdir_is_file_name(const char *name)
{
	static const char *const prefixes[] = {
	    "metadata", "open-", "snapshot-", "tmp-"};

	for (size_t i = 0; i < sizeof(prefixes) / sizeof(*prefixes); i++)
		if (strncmp(name, prefixes[i], strlen(prefixes[i])) == 0)
			return true;
	return *name >= '0' && *name <= '9';
}

bool raftdir_has_files(const char *dir)
{
	DIR *d = opendir(dir);
	const struct dirent *e;
	bool found = false;

	if (!d)
		return errno != ENOENT;
	while (!found && (e = readdir(d)))
		found = raftdir_is_file_name(e->d_name);
	(void)closedir(d);
	return found;
}

int raftdir_read_snapshot(const char *dir, struct raftdir_snapshot *out)
{
	int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	struct raftdir_names names = {0};
	struct raftdir *d;
	int err;

	*out = (struct raftdir_snapshot){0};
	if (fd < 0)
		return errno == ENOENT ? 0 : tally_err_from_errno(errno);
	d = tally_new(struct raftdir);
	err = names_read(fd, &names, d);
	if (!err && names.snapshot[0])
		err = snapshot_read(
		    fd, names.snapshot, d, &d->snapshot, &d->conf);
	if (!err)
		*out = d->snapshot;
	free(names.p);
	free(d);
	(void)close(fd);
	return err == TALLY_ECORRUPT ? 0 : err;
}
