// SPDX-License-Identifier: Apache-2.0
/* usage: append_workload DATA_DIR SECONDS
 *
 * Append the commands of lib/workload.h to the Raft log of a single node that
 * is empty and has stopped, and give it their blob chunks. Their
 * times begin at SECONDS since 1970. This is a step of freeze.py. */
#include <config.h>

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "lib/workload.h"
#include "offline/raftdir_priv.h"

enum { EPOCH = 1, STEPS_MIN = 300 };

static const char *data_dir;
static int64_t start_ns;
static struct raftdir raft_log;
static struct tally_path last_segment;
static uint64_t log_end; /* the offset in last_segment */
static struct tally_buf batches;
static uint64_t count;

static bool on_logged(const struct raftdir_entry *e, void *dir)
{
	OK(tally_file_join(dir, e->segment, &last_segment, &fix.msg));
	log_end = e->data_at + e->data_len;
	return true;
}

/* Append a batch of one entry, in the format of libraft's uv_encoding.c. */
static void on_entry(struct tfsm *f, struct tally_bytes entry)
{
	uint8_t header[24] = {0};
	struct tally_buf data;

	(void)f;
	tally_buf_init(&data, SIZE_MAX);
	tally_buf_put(&data, entry.p, entry.len);
	cmd_entry_set_version(&data, cmd_version_max());
	put_le64(data.p + 24, lineage_seq_base(EPOCH) + ++count);
	put_le64(header, 1);
	put_le64(header + 8, raft_log.last_term);
	header[16] = RAFTDIR_COMMAND;
	put_le32(header + 20, (uint32_t)data.len);
	tally_buf_le32(&batches, raftdir_crc(header, sizeof(header), 0));
	tally_buf_le32(&batches, raftdir_crc(data.p, data.len, 0));
	tally_buf_put(&batches, header, sizeof(header));
	tally_buf_put(&batches, data.p, data.len);
	tally_buf_fini(&data);
}

static void run_workload(void)
{
	/* The workload may end with an age that would empty the history. */
	struct cmd age = {.type = CMD_HISTORY_LIMITS,
	    .space = TALLY_SPACE_KEYS,
	    .history_limits = {.sets_age = true, .max_age_s = 86400}};

	workload_open(run_choose_seed(1));
	fix_base(one);
	for (int step = 0; step < STEPS_MIN || workload_missing(); step++)
		workload_step();
	OK(tfsm_run(&one->f, &age));
	workload_close();
}

static void write_chunk(const struct fix_chunk *c)
{
	char hex[2 * BLOB_HASH_LEN + 1];
	char *dir;

	for (size_t i = 0; i < BLOB_HASH_LEN; i++)
		(void)sprintf(hex + 2 * i, "%02x", c->hash[i]);
	dir = tally_format("%s/blobs/%.2s", data_dir, hex);
	(void)mkdir(dir, 0700);
	OK(tally_file_put(dir, hex + 2, tally_bytes(c->data, c->len)));
	free(dir);
}

/* The workload's assertions work only within a test. */
START_TEST(append_workload)
{
	char *dir = tally_format("%s/raft", data_dir);
	int fd;

	OK(raftdir_scan(dir, on_logged, dir, &raft_log, &fix.msg));
	RUN_MUST(raft_log.state == RAFTDIR_SOUND && raft_log.n_open);
	tally_buf_init(&batches, SIZE_MAX);
	one->f.now_ns = start_ns;
	one->f.on_entry = on_entry;
	run_workload();
	OK(tally_file_open(NULL, last_segment.s, O_WRONLY, &fd, &fix.msg));
	OK(tally_file_write_at(
	    fd, log_end, tally_buf_bytes(&batches), last_segment.s, &fix.msg));
	OK(close(fd));
	for (size_t i = 0; i < fix.chunk_count; i++)
		write_chunk(&fix.chunks[i]);
	tally_buf_fini(&batches);
	free(dir);
}
END_TEST

int main(int argc, char **argv)
{
	const TTest *const tests[] = {append_workload};

	if (argc != 3)
		return 2;
	data_dir = argv[1];
	start_ns = strtoll(argv[2], NULL, 10) * NS_PER_S;
	return RUN_TESTS_WITHIN("append_workload", fix_open, fix_close, tests);
}
