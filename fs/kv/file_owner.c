// SPDX-License-Identifier: Apache-2.0
//
// Whose is what was written and is not stored yet?
#include <config.h>

#include "fs/kv/file.h"

#include <fcntl.h>
#include <pthread.h>

#include "fs/blob/blob.h"

int32_t file_opener(struct inode *n, int flags)
{
	int32_t pid = 0;

	(void)pthread_mutex_lock(&n->lock);
	list_each(p, &n->handles)
	{
		const struct handle *h = list_of(p, struct handle, link);

		if ((h->dirtied || h->waits) && (h->flags & flags) == flags)
			pid = h->pid;
	}
	(void)pthread_mutex_unlock(&n->lock);
	return pid;
}

bool file_waits(struct inode *n)
{
	return file_writer(n) != 0;
}

bool file_is_unstored(struct inode *n)
{
	return file_waits(n) || blob_own_size(n, NULL, &(uint64_t){0});
}

int32_t file_writer(struct inode *n)
{
	int32_t pid = 0;

	(void)pthread_mutex_lock(&n->lock);
	if (n->file && write_buffer_waits(&n->file->stage))
		pid = n->file->writer_pid ? n->file->writer_pid : -1;
	(void)pthread_mutex_unlock(&n->lock);
	return pid;
}

bool file_is_own(struct inode *n, int32_t writer, const struct caller *c)
{
	if (writer <= 0) /* of a namespace that cannot be seen from here */
		return writer == c->pid;
	if (writer == c->pid || !caller_is_gone(writer))
		return caller_same(writer, c->pid);
	return caller_is_below(c->pid, file_opener(n, 0));
}

bool file_may_write(struct inode *n, const struct caller *c)
{
	int32_t pids[16];
	unsigned count = 0;

	(void)pthread_mutex_lock(&n->lock);
	list_each(p, &n->handles)
	{
		const struct handle *h = list_of(p, struct handle, link);

		if ((h->flags & O_ACCMODE) != O_RDONLY &&
		    count < sizeof(pids) / sizeof(pids[0]))
			pids[count++] = h->pid;
	}
	(void)pthread_mutex_unlock(&n->lock);
	while (count)
		if (caller_is_one(pids[--count], c->pid))
			return true;
	return false;
}

bool file_is_mapped(struct fs *fs, struct inode *n)
{
	int32_t pid = file_opener(n, O_RDWR);

	return pid > 0 && caller_maps(pid, n->id, inode_ino(fs->inodes, n));
}
