// SPDX-License-Identifier: Apache-2.0
/* lock NAME KEY: take a lock, and store a line of input in KEY unless the lock
 * was lost in the meantime. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include <tally.h>

static int work(struct tally_lease *lease, const char *key)
{
	char line[1024] = "";

	(void)printf("fencing number %" PRIu64 "\n", tally_lease_number(lease));
	(void)fflush(stdout);
	if (!fgets(line, sizeof(line), stdin)) /* may outlast the lease */
		return 0;
	return tally_client_set(
	    tally_lease_client(lease), key, line, strcspn(line, "\n"), 0, NULL);
}

int main(int argc, char **argv)
{
	struct tally_client *client = NULL;
	struct tally_lease *lease = NULL;
	int err;

	if (argc != 3) {
		(void)fprintf(stderr, "usage: lock NAME KEY\n");
		return 2;
	}
	err = tally_client_open(NULL, NULL, &client);
	if (!err)
		err = tally_lease_acquire(
		    client, argv[1], 60, TALLY_LEASE_WAIT, &lease);
	if (!err)
		err = work(lease, argv[2]);
	if (!err) { /* this confirms that the lock was held throughout */
		err = tally_lease_release(lease);
		lease = NULL;
	}
	if (err)
		(void)fprintf(stderr, "lock: %s\n", tally_last_error());
	(void)tally_lease_release(lease);
	tally_client_close(client);
	return err ? 1 : 0;
}
