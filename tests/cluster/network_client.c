// SPDX-License-Identifier: Apache-2.0
/* A program that uses libtally, for test_network.py. Its argument is a timeout
 * in seconds. It reads lines "COMMAND KEY", and prints "ok RESULT" or "error
 * MESSAGE" for each. network_client.py is the same in Python. */
#include <config.h>

#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "libtally/tally.h"

enum { LARGE = 1000000, FORKS = 100, THREADS = 3, CHILD_LIMIT_S = 60 };

static struct tally_client *client;
static _Atomic bool is_done;

static void require(bool condition, const char *what)
{
	if (condition)
		return;
	(void)fprintf(stderr, "%s: %s\n", what, tally_last_error());
	_exit(1);
}

static int bump(const char *key)
{
	int64_t value;
	const int err = tally_client_bump(client, key, 1, &value);

	if (!err)
		printf("ok %" PRId64 "\n", value);
	return err;
}

static int list(const char *prefix)
{
	struct tally_call *call =
	    tally_call_new(client, "GET", "/db/api/v1/iterate/prefix");
	int err;

	tally_call_arg(call, "prefix", prefix);
	err = tally_call_run(call);
	if (!err)
		printf("ok %s\n", tally_call_field(call, "data"));
	tally_call_free(call);
	return err;
}

/* Store a large value, and read it back. */
static int transfer(const char *key)
{
	static char value[LARGE];
	size_t len = 0;
	int err = tally_client_set(client, key, value, LARGE, 0, NULL);

	if (!err)
		err = tally_client_get(client, key, NULL, &len, NULL);
	if (!err)
		printf("ok %zu\n", len);
	return err;
}

/* The value of each key in dir/ is its name. */
static void read_key(struct tally_client *c, const char *key)
{
	char *value = NULL;

	require(!tally_client_get(c, key, &value, NULL, NULL), "get");
	require(strcmp(value, key) == 0, "another key's value");
	free(value);
}

static void *read_until_done(void *arg)
{
	while (!is_done) {
		struct tally_client *own;

		require(!tally_client_open(NULL, NULL, &own), "open");
		read_key(own, "dir/a");
		tally_client_close(own);
		read_key(client, "dir/a");
	}
	return arg;
}

/* Increment key in each of many children, while threads use the library. */
static int bump_in_children(const char *key)
{
	pthread_t threads[THREADS];
	struct tally_lease *lease;
	int status;

	require(!tally_lease_acquire(client, key, 300, 0, &lease), "lock");
	for (int i = 0; i < THREADS; i++)
		require(
		    !pthread_create(&threads[i], NULL, read_until_done, NULL),
		    "thread");
	for (int i = 0; i < FORKS; i++) {
		if (fork() == 0) {
			(void)alarm(CHILD_LIMIT_S);
			read_key(client, "dir/b");
			require(
			    !tally_client_bump(client, key, 1, NULL), "bump");
			require(!tally_lease_release(lease), "release");
			tally_client_close(client);
			_exit(0);
		}
		require(wait(&status) > 0 && status == 0, "a child");
	}
	is_done = true;
	for (int i = 0; i < THREADS; i++)
		(void)pthread_join(threads[i], NULL);
	require(!tally_lease_renew(lease), "the parent's lock");
	require(!tally_lease_release(lease), "release");
	printf("ok %d\n", FORKS);
	return 0;
}

int main(int argc, char **argv)
{
	char timeout[32], command[16], key[64];

	require(argc == 2, "usage: network_client SECONDS");
	(void)snprintf(timeout, sizeof(timeout), "timeout_ms=%s000", argv[1]);
	require(
	    !tally_client_open(NULL, (const char *[]){timeout, NULL}, &client),
	    "open");
	while (scanf("%15s %63s", command, key) == 2) {
		int err;

		if (strcmp(command, "bump") == 0)
			err = bump(key);
		else if (strcmp(command, "list") == 0)
			err = list(key);
		else if (strcmp(command, "transfer") == 0)
			err = transfer(key);
		else
			err = bump_in_children(key);
		if (err)
			printf("error %s\n", tally_last_error());
		(void)fflush(stdout);
	}
	tally_client_close(client);
	return 0;
}
