// SPDX-License-Identifier: Apache-2.0
/* A transport made of socket pairs. */
#include <config.h>

#include "lib/nodes.h"

#include <pthread.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/mem.h"
#include "lib/run.h"
#include "daemon/transport/transport.h"

enum { PIPE_STREAMS_MAX = 4096 };

struct transport {
	uint64_t id;
};

/* All open streams, so that they can be cut. */
static struct {
	pthread_mutex_t lock;
	struct {
		uint64_t from, to;
		int fd;
	} streams[PIPE_STREAMS_MAX];
	unsigned count;
} net = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void pipe_remember(uint64_t from, uint64_t to, int fd)
{
	RUN_MUST(net.count < PIPE_STREAMS_MAX);
	net.streams[net.count].from = from;
	net.streams[net.count].to = to;
	net.streams[net.count++].fd = dup(fd);
}

void transport_open_raft(struct transport *l, uint64_t id, const char *address,
    void (*cb)(int fd_or_err, void *arg), void *arg)
{
	int fds[2] = {-1, -1};
	int err = TALLY_ECONN;

	(void)address;
	pthread_mutex_lock(&net.lock);
	if (nodes_is_open(l->id, id)) {
		err = socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds);
		RUN_MUST(err == 0);
		pipe_remember(l->id, id, fds[0]);
		node_on_raft_stream(l->id, fds[1], nodes.n[id - 1].node);
	}
	pthread_mutex_unlock(&net.lock);
	cb(err ? err : fds[0], arg);
}

void nodes_net_cut(struct tnode *t)
{
	unsigned kept = 0;

	pthread_mutex_lock(&net.lock);
	for (unsigned i = 0; i < net.count; i++) {
		if (net.streams[i].from == t->id ||
		    net.streams[i].to == t->id) {
			(void)shutdown(net.streams[i].fd, SHUT_RDWR);
			(void)close(net.streams[i].fd);
		} else {
			net.streams[kept++] = net.streams[i];
		}
	}
	net.count = kept;
	pthread_mutex_unlock(&net.lock);
}

void nodes_net_up(struct tnode *t)
{
	t->link = tally_new(struct transport);
	t->link->id = t->id;
}

void nodes_net_down(struct tnode *t)
{
	nodes_net_cut(t);
	free(t->link);
}
