// SPDX-License-Identifier: Apache-2.0
/* leader NAME ID: wait to become the leader, publish ID in the key NAME, and
 * lead until the lease is lost. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <tally.h>

enum { LEASE_S = 9 };

static int lead(struct tally_lease *lease, const char *name, const char *id)
{
	int err = tally_client_set(
	    tally_lease_client(lease), name, id, strlen(id), 0, NULL);

	while (!err) {
		(void)sleep(LEASE_S / 3); /* the leader's work goes here */
		err = tally_lease_renew(lease);
	}
	return err;
}

int main(int argc, char **argv)
{
	struct tally_client *client = NULL;
	struct tally_lease *lease = NULL;

	if (argc != 3) {
		(void)fprintf(stderr, "usage: leader NAME ID\n");
		return 2;
	}
	if (!tally_client_open(NULL, NULL, &client) &&
	    !tally_lease_acquire(
		client, argv[1], LEASE_S, TALLY_LEASE_WAIT, &lease))
		(void)lead(lease, argv[1], argv[2]);
	(void)fprintf(stderr, "leader: %s\n", tally_last_error());
	(void)tally_lease_release(lease);
	tally_client_close(client);
	return 1;
}
