// SPDX-License-Identifier: Apache-2.0
/*
 * The disk stall detector and its probe thread.
 */
#include <config.h>

#include <fcntl.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <unistd.h>

#include "base/completion.h"
#include "base/thread.h"
#include "daemon/util/alarm.h"
#include "daemon/util/disk_watch.h"

enum { DISK_STALL_MS = 2000, DISK_PROBE_MS = 500, DISK_BLOCK = 4096 };

static _Atomic unsigned disk_pending[DISK_OPS];
static _Atomic int64_t disk_progress_ms[DISK_OPS];
static atomic_bool disk_is_stalled;

static struct {
	pthread_t thread;
	struct completion stop;
	int dir_fd;
} disk_probe;

void disk_watch_begin(enum disk_op op)
{
	if (atomic_load(&disk_pending[op]) == 0)
		atomic_store(&disk_progress_ms[op], tally_clock_mono_ms());
	atomic_fetch_add(&disk_pending[op], 1);
}

void disk_watch_end(enum disk_op op)
{
	atomic_store(&disk_progress_ms[op], tally_clock_mono_ms());
	atomic_fetch_sub(&disk_pending[op], 1);
}

void disk_watch_check(bool is_full)
{
	static const char *const names[DISK_OPS] = {
	    "a log write", "a store commit", "a probe of the data directory"};
	int64_t now_ms = tally_clock_mono_ms();

	for (int op = 0; op < DISK_OPS; op++) {
		int64_t ms;

		if (!atomic_load(&disk_pending[op]) ||
		    (op == DISK_OP_LOG && is_full))
			continue;
		ms = now_ms - atomic_load(&disk_progress_ms[op]);
		if (ms >= DISK_STALL_MS) {
			alarm_raise(ALARM_DISK_STALLED,
			    "%s has been blocked for %" PRId64 " ms", names[op],
			    ms);
			disk_is_stalled = true;
			return;
		}
	}
	disk_is_stalled = false;
	alarm_clear(ALARM_DISK_STALLED);
}

bool disk_watch_is_stalled(void)
{
	return disk_is_stalled;
}

/* Only the duration matters, not the results. A direct read reaches the device,
 * and removing a name that does not exist blocks on a frozen file system. */
static void disk_probe_once(void)
{
	alignas(DISK_BLOCK) char block[DISK_BLOCK];
	int fd = openat(
	    disk_probe.dir_fd, "node.json", O_RDONLY | O_DIRECT | O_CLOEXEC);

	if (fd >= 0) {
		(void)!read(fd, block, sizeof(block));
		(void)close(fd);
	}
	(void)unlinkat(disk_probe.dir_fd, ".disk-probe", AT_REMOVEDIR);
}

static void *disk_probe_main(void *arg)
{
	(void)arg;
	do {
		disk_watch_begin(DISK_OP_PROBE);
		disk_probe_once();
		disk_watch_end(DISK_OP_PROBE);
	} while (!completion_wait_ms(&disk_probe.stop, DISK_PROBE_MS));
	return NULL;
}

int disk_watch_start(const char *data_dir, struct tally_errmsg *msg)
{
	disk_probe.dir_fd = open(data_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (disk_probe.dir_fd < 0)
		return tally_fail_errno(msg, "open", data_dir);
	if (tally_thread_start(
		&disk_probe.thread, "disk-probe", disk_probe_main, NULL))
		return tally_fail(
		    msg, TALLY_ENOMEM, "cannot start the disk probe thread");
	return 0;
}

void disk_watch_stop(void)
{
	completion_signal(&disk_probe.stop);
	(void)pthread_join(disk_probe.thread, NULL);
	(void)close(disk_probe.dir_fd);
}
