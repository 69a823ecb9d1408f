// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"
#include "offline/raftdir.h"

#include <dirent.h>
#include <fcntl.h>
#include <inttypes.h>
#include <raft.h>
#include <raft/uv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
#include "base/file.h"

/* Tests of the scanner on intact and corrupted directories written by
 * libraft. */

enum { ENTRY_LEN = 64, DESC_LEN = 48 };

static char *dir;

static void open_dir(void)
{
	dir = run_tmpdir();
}

static void close_dir(void)
{
	run_rmtree(dir);
	free(dir);
}

/* --- a libraft server */

struct server {
	struct raft_uv_transport net;
	struct raft_io io;
	struct raft raft;
	struct raft_fsm fsm;
	uv_loop_t loop;
	struct raft_apply req;
	unsigned left;
	bool is_orderly;     /* closed, not killed */
	bool has_to_compact; /* run until a snapshot exists */
};

static int net_init(
    struct raft_uv_transport *t, raft_id id, const char *address)
{
	(void)t;
	(void)id;
	(void)address;
	return 0;
}

static int net_listen(struct raft_uv_transport *t, raft_uv_accept_cb cb)
{
	(void)t;
	(void)cb;
	return 0;
}

static void net_close(
    struct raft_uv_transport *t, raft_uv_transport_close_cb cb)
{
	if (cb)
		cb(t);
}

static int on_apply(
    struct raft_fsm *fsm, const struct raft_buffer *buf, void **result)
{
	(void)fsm;
	(void)buf;
	*result = NULL;
	return 0;
}

static int on_snapshot(
    struct raft_fsm *fsm, struct raft_buffer *bufs[], unsigned *n)
{
	(void)fsm;
	*bufs = raft_malloc(sizeof(**bufs));
	(*bufs)[0].len = DESC_LEN;
	(*bufs)[0].base = raft_malloc(DESC_LEN);
	memset((*bufs)[0].base, 'd', DESC_LEN);
	*n = 1;
	return 0;
}

static int on_snapshot_end(
    struct raft_fsm *fsm, struct raft_buffer *bufs[], unsigned *n)
{
	struct server *s = fsm->data;

	raft_free((*bufs)[0].base);
	raft_free(*bufs);
	*n = 0;
	s->has_to_compact = false;
	return 0;
}

static int on_restore(struct raft_fsm *fsm, struct raft_buffer *buf)
{
	(void)fsm;
	raft_free(buf->base);
	return 0;
}

static void on_end(struct raft *r)
{
	(void)r;
}

static void server_next(struct server *s);

static void on_applied(struct raft_apply *req, int status, void *result)
{
	struct server *s = req->data;

	(void)result;
	if (status)
		_exit(3);
	s->left -= s->left > 0;
	if (s->left || s->has_to_compact)
		server_next(s);
	else if (s->is_orderly)
		raft_close(&s->raft, on_end);
	else
		_exit(0);
}

static void server_next(struct server *s)
{
	struct raft_buffer buf = {raft_malloc(ENTRY_LEN), ENTRY_LEN};

	memset(buf.base, 'e', ENTRY_LEN);
	/* As in the daemon, every command is unique. */
	put_le64(buf.base, raft_last_index(&s->raft));
	s->req.data = s;
	if (raft_apply(&s->raft, &s->req, &buf, 1, on_applied))
		_exit(4);
}

static int server_main(unsigned n, unsigned threshold, bool is_orderly)
{
	static struct server s;
	struct raft_configuration conf;

	s = (struct server){.left = n,
	    .is_orderly = is_orderly,
	    .has_to_compact = threshold < n};
	s.net = (struct raft_uv_transport){.version = 1,
	    .init = net_init,
	    .listen = net_listen,
	    .close = net_close};
	s.fsm = (struct raft_fsm){.version = 2,
	    .data = &s,
	    .apply = on_apply,
	    .snapshot = on_snapshot,
	    .snapshot_finalize = on_snapshot_end,
	    .restore = on_restore};
	raft_configuration_init(&conf);
	if (uv_loop_init(&s.loop) ||
	    raft_uv_init(&s.io, &s.loop, dir, &s.net) ||
	    raft_init(&s.raft, &s.io, &s.fsm, 7, "seven") ||
	    raft_configuration_add(&conf, 7, "seven", RAFT_VOTER))
		return 5;
	s.raft.tracer = NULL;
	raft_set_snapshot_threshold(&s.raft, threshold);
	raft_set_snapshot_trailing(&s.raft, 2);
	(void)raft_bootstrap(&s.raft, &conf);
	raft_configuration_close(&conf);
	if (raft_start(&s.raft))
		return 6;
	server_next(&s);
	(void)uv_run(&s.loop, UV_RUN_DEFAULT);
	return 0;
}

/* Append n entries in a child process, and more if a snapshot is awaited. */
static void make_log(unsigned n, unsigned threshold, bool is_orderly)
{
	pid_t pid = fork();
	int status = 0;

	ck_assert_int_ge(pid, 0);
	if (pid == 0)
		_exit(server_main(n, threshold, is_orderly));
	ck_assert_int_eq(waitpid(pid, &status, 0), pid);
	ck_assert_int_eq(status, 0);
}

static struct raftdir scan(void)
{
	struct raftdir d;
	struct tally_errmsg msg;

	ck_assert_int_eq(raftdir_scan(dir, NULL, NULL, &d, &msg), 0);
	return d;
}

/* Return the path of the first file with this prefix. */
static const char *find(const char *prefix, bool is_closed)
{
	static char path[512];
	DIR *d = opendir(dir);
	const struct dirent *e;

	path[0] = '\0';
	while (d && (e = readdir(d))) {
		if (strncmp(e->d_name, prefix, strlen(prefix)) == 0 &&
		    (!is_closed || strchr(e->d_name, '-')))
			(void)snprintf(
			    path, sizeof(path), "%s/%s", dir, e->d_name);
	}
	(void)closedir(d);
	ck_assert_msg(path[0] != '\0', "no file begins with %s", prefix);
	return path;
}

static void meta_path(char out[512], const struct raftdir_snapshot *s)
{
	(void)snprintf(out, 512,
	    "%s/snapshot-%" PRIu64 "-%" PRIu64 "-%" PRIu64 ".meta", dir,
	    s->term, s->index, s->timestamp);
}

/* Preallocated segments are slow to scan. */
static void remove_unused(void)
{
	char path[512];

	for (int i = 1; i < 8; i++) {
		(void)snprintf(path, sizeof(path), "%s/open-%d", dir, i);
		(void)unlink(path);
	}
}

static void flip(const char *path, off_t at)
{
	int fd = open(path, O_RDWR | O_CLOEXEC);
	uint8_t b;

	ck_assert_int_eq(pread(fd, &b, 1, at), 1);
	b ^= 0x10;
	ck_assert_int_eq(pwrite(fd, &b, 1, at), 1);
	(void)close(fd);
}

/* --- tests */

START_TEST(an_empty_directory_has_nothing)
{
	struct raftdir d = scan();

	ck_assert_int_eq(d.state, RAFTDIR_SOUND);
	ck_assert_uint_eq(d.last_index, 0);
	ck_assert_uint_eq(d.term, 0);
}
END_TEST

START_TEST(missing_directory_is_reported)
{
	struct tally_errmsg msg;
	struct raftdir d;

	ck_assert_int_eq(raftdir_scan("/nowhere/at/all", NULL, NULL, &d, &msg),
	    TALLY_ENOTFOUND);
	ck_assert_ptr_nonnull(strstr(msg.text, "/nowhere/at/all"));
}
END_TEST

static bool on_count(const struct raftdir_entry *e, void *arg)
{
	uint64_t *n = arg;

	ck_assert_uint_eq(e->index, ++*n);
	ck_assert_uint_ge(e->term, 1);
	if (e->type == RAFTDIR_COMMAND)
		ck_assert_uint_eq(e->len, ENTRY_LEN);
	return true;
}

START_TEST(a_killed_server_left_a_sound_log)
{
	struct tally_errmsg msg;
	struct raftdir d;
	uint64_t n = 0;

	make_log(20, 1000, false);
	ck_assert_int_eq(raftdir_scan(dir, on_count, &n, &d, &msg), 0);
	ck_assert_msg(d.state == RAFTDIR_SOUND, "%s: %s", d.file, d.why);
	ck_assert_uint_eq(n, d.last_index);
	ck_assert_uint_ge(d.last_index, 21); /* with the configuration */
	ck_assert_uint_eq(d.first_index, 1);
	ck_assert_uint_ge(d.term, 1);
	ck_assert_uint_eq(d.conf.n, 1);
	ck_assert_uint_eq(d.conf.members[0].id, 7);
	ck_assert_str_eq(d.conf.members[0].address, "seven");
	ck_assert_int_eq(d.conf.members[0].role, RAFTDIR_VOTER);
	ck_assert_uint_eq(d.conf.index, 1);
	ck_assert_uint_ge(d.n_open, 1);
}
END_TEST

START_TEST(a_closed_server_left_closed_segments)
{
	struct raftdir d;

	make_log(20, 1000, true);
	d = scan();
	ck_assert_msg(d.state == RAFTDIR_SOUND, "%s: %s", d.file, d.why);
	ck_assert_uint_ge(d.n_closed, 2);
	ck_assert_uint_eq(d.n_open, 0);
	ck_assert_uint_ge(d.last_index, 21);
}
END_TEST

START_TEST(a_snapshot_has_the_configuration)
{
	struct raftdir d;

	make_log(40, 8, true);
	d = scan();
	ck_assert_msg(d.state == RAFTDIR_SOUND, "%s: %s", d.file, d.why);
	ck_assert_uint_ge(d.snapshot.index, 8);
	ck_assert_uint_ge(d.n_snapshots, 1);
	ck_assert_uint_eq(d.snapshot.len, DESC_LEN);
	ck_assert_int_eq(d.snapshot.data[0], 'd');
	ck_assert_uint_eq(d.conf.n, 1);
	ck_assert_uint_ge(d.last_index, 41);
}
END_TEST

START_TEST(a_torn_tail_is_no_damage)
{
	struct raftdir d, was;
	struct stat st;
	uint8_t b = 0;
	uint8_t *all;
	off_t end;
	int fd;

	make_log(20, 1000, false);
	was = scan();
	/* The last bytes that are not zero belong to the last entry. */
	fd = open(find("open-1", false), O_RDWR | O_CLOEXEC);
	ck_assert_int_eq(fstat(fd, &st), 0);
	all = malloc((size_t)st.st_size);
	ck_assert_int_eq(pread(fd, all, (size_t)st.st_size, 0), st.st_size);
	for (end = st.st_size - 1; end && !all[end]; end--)
		;
	free(all);
	ck_assert_int_gt(end, 0);
	ck_assert_int_eq(pwrite(fd, &b, 1, end), 1);
	(void)close(fd);
	d = scan();
	ck_assert_int_eq(d.state, RAFTDIR_TORN);
	ck_assert_uint_eq(d.last_index, was.last_index - 1);
	ck_assert_uint_gt(d.offset, 0);
}
END_TEST

START_TEST(every_flipped_byte_of_a_closed_segment_is_damage)
{
	struct raftdir d;
	char path[512];
	struct stat st;

	make_log(6, 104, true);
	remove_unused();
	/* not the first, which has the configuration alone */
	(void)snprintf(
	    path, sizeof(path), "%s", find("0000000000000002-", true));
	ck_assert_int_eq(stat(path, &st), 0);
	for (off_t at = 0; at < st.st_size; at++) {
		/* three bytes of each entry's header are not used, but the
		 * checksum counts them, too */
		flip(path, at);
		d = scan();
		ck_assert_msg(
		    d.state == RAFTDIR_CORRUPT, "byte %jd", (intmax_t)at);
		ck_assert_ptr_nonnull(strstr(path, d.file));
		ck_assert_uint_le(d.offset, (uint64_t)at);
		flip(path, at);
	}
	d = scan();
	ck_assert_int_eq(d.state, RAFTDIR_SOUND);
}
END_TEST

START_TEST(a_missing_segment_is_damage)
{
	struct raftdir d;

	make_log(6, 1000, true);
	make_log(6, 1000, true);
	ck_assert_int_eq(unlink(find("0000000000000002-", true)), 0);
	d = scan();
	ck_assert_int_eq(d.state, RAFTDIR_CORRUPT);
	ck_assert_ptr_nonnull(strstr(d.why, "missing"));
}
END_TEST

START_TEST(corrupt_metadata_is_reported)
{
	struct raftdir d;

	make_log(2, 1000, true);
	flip(find("metadata1", false), 0);
	d = scan();
	ck_assert_int_eq(d.state, RAFTDIR_CORRUPT);
	ck_assert_str_eq(d.file, "metadata1");
}
END_TEST

START_TEST(corrupt_snapshot_is_reported)
{
	struct raftdir d;
	char path[512];

	make_log(40, 8, true);
	d = scan();
	meta_path(path, &d.snapshot);
	for (off_t at = 8; at < 40; at += 4) {
		if (at >= 12 && at < 16)
			continue; /* not used: the CRC has four bytes */
		flip(path, at);
		d = scan();
		ck_assert_msg(
		    d.state == RAFTDIR_CORRUPT, "byte %jd", (intmax_t)at);
		flip(path, at);
	}
	ck_assert_int_eq(scan().state, RAFTDIR_SOUND);
}
END_TEST

/* libraft names .meta first; a crash can come before the data has its name. */
START_TEST(incomplete_snapshot_is_ignored)
{
	struct raftdir d, was;
	char path[512], begun[512];

	make_log(40, 8, true);
	was = scan();
	meta_path(path, &was.snapshot);
	was.snapshot.index++;
	meta_path(begun, &was.snapshot);
	ck_assert_int_eq(link(path, begun), 0);
	d = scan();
	ck_assert_msg(d.state == RAFTDIR_SOUND, "%s: %s", d.file, d.why);
	ck_assert_uint_eq(d.snapshot.index, was.snapshot.index - 1);
	ck_assert_uint_eq(d.n_snapshots, was.n_snapshots);
	make_log(1, 1000, true); /* libraft agrees. */
}
END_TEST

START_TEST(recover_leaves_one_member)
{
	struct tally_errmsg msg;
	struct raftdir d, was;

	make_log(40, 8, false);
	was = scan();
	ck_assert_int_eq(raftdir_recover(dir, 9, "nine", &msg), 0);
	d = scan();
	ck_assert_msg(d.state == RAFTDIR_SOUND, "%s: %s", d.file, d.why);
	ck_assert_uint_eq(d.last_index, was.last_index + 1);
	ck_assert_uint_eq(d.last_term, was.last_term);
	ck_assert_uint_eq(d.conf.n, 1);
	ck_assert_uint_eq(d.conf.members[0].id, 9);
	ck_assert_uint_eq(d.conf.index, d.last_index);
	ck_assert_uint_eq(d.n_open, 0);
}
END_TEST

START_TEST(only_matching_snapshots_are_patched)
{
	struct tally_errmsg msg;
	struct raftdir d;

	make_log(40, 8, true);
	ck_assert_int_eq(raftdir_patch_snapshots(dir, 24, (const uint8_t *)"x",
			     (const uint8_t *)"y", 1, &msg),
	    0);
	ck_assert_int_eq(scan().snapshot.data[24], 'd');
	ck_assert_int_eq(raftdir_patch_snapshots(dir, 24, (const uint8_t *)"d",
			     (const uint8_t *)"y", 1, &msg),
	    0);
	d = scan();
	ck_assert_int_eq(d.snapshot.data[24], 'y');
	ck_assert_int_eq(d.snapshot.data[23], 'd');
	ck_assert_uint_eq(d.snapshot.len, DESC_LEN);
	make_log(1, 1000, true); /* libraft accepts the result. */
}
END_TEST

static const uint8_t cluster[RAFTDIR_CLUSTER_LEN] = {7};

static void put_mark(const struct raftdir_mark *m)
{
	uint8_t raw[RAFTDIR_MARK_LEN];

	raftdir_mark_encode(m, raw);
	ck_assert_int_eq(tally_file_put(dir, RAFTDIR_MARK_FILE,
			     tally_bytes(raw, sizeof(raw))),
	    0);
}

static enum raftdir_state state_with_mark(struct raftdir_mark m)
{
	struct raftdir d = {
	    .term = 5, .vote = 2, .last_index = 40, .last_term = 5};

	put_mark(&m);
	(void)raftdir_check_mark(dir, 1, cluster, &d);
	return d.state;
}

static struct raftdir_mark a_mark(uint64_t node_id, uint8_t owner,
    uint64_t term, uint64_t vote, uint64_t last_index)
{
	return (struct raftdir_mark){node_id, {owner}, term, vote, last_index,
	    .committed = {1, 0x11}, .appended = {last_index, 0x12}};
}

START_TEST(mark_may_lag_but_not_lead)
{
	const struct raftdir_mark fine[] = {a_mark(1, 7, 5, 2, 40),
	    a_mark(1, 7, 5, 0, 39), a_mark(1, 7, 4, 3, 1),
	    a_mark(1, 8, 9, 9, 99)};
	const struct raftdir_mark lost[] = {a_mark(1, 7, 5, 2, 41),
	    a_mark(1, 7, 6, 0, 40), a_mark(1, 7, 5, 3, 40),
	    a_mark(2, 7, 5, 2, 40)};

	for (size_t i = 0; i < 4; i++) {
		ck_assert_int_eq(state_with_mark(fine[i]), RAFTDIR_SOUND);
		ck_assert_int_eq(state_with_mark(lost[i]), RAFTDIR_CORRUPT);
	}
}
END_TEST

START_TEST(corrupt_mark_is_ignored)
{
	const struct raftdir_mark m = a_mark(1, 7, 5, 2, 40);
	uint8_t raw[RAFTDIR_MARK_LEN];
	struct raftdir_mark read;

	raftdir_mark_encode(&m, raw);
	run_golden("log-mark-2.bin", raw, sizeof(raw));
	for (size_t i = 0; i < sizeof(raw); i++) {
		raw[i] ^= 4;
		ck_assert_int_eq(tally_file_put(dir, RAFTDIR_MARK_FILE,
				     tally_bytes(raw, sizeof(raw))),
		    0);
		ck_assert(!raftdir_mark_read(dir, &read));
		raw[i] ^= 4;
	}
}
END_TEST

START_TEST(reappearing_open_segment_is_damage)
{
	struct tally_buf old;

	make_log(5, 1000, false);
	tally_buf_init(&old, SIZE_MAX);
	ck_assert_int_eq(tally_file_get(find("open-1", false), &old, NULL), 0);
	make_log(1, 1000, true);
	ck_assert_int_eq(scan().state, RAFTDIR_SOUND);
	ck_assert_int_eq(
	    tally_file_put(dir, "open-1", tally_buf_bytes(&old)), 0);
	ck_assert_int_eq(scan().state, RAFTDIR_CORRUPT);
	tally_buf_fini(&old);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {an_empty_directory_has_nothing,
	    missing_directory_is_reported, a_killed_server_left_a_sound_log,
	    a_closed_server_left_closed_segments,
	    a_snapshot_has_the_configuration, a_torn_tail_is_no_damage,
	    every_flipped_byte_of_a_closed_segment_is_damage,
	    a_missing_segment_is_damage, corrupt_metadata_is_reported,
	    corrupt_snapshot_is_reported, incomplete_snapshot_is_ignored,
	    mark_may_lag_but_not_lead, corrupt_mark_is_ignored,
	    reappearing_open_segment_is_damage, recover_leaves_one_member,
	    only_matching_snapshots_are_patched};

	return RUN_TESTS_WITHIN("raftdir", open_dir, close_dir, tests);
}
