// SPDX-License-Identifier: Apache-2.0
/* follow [PREFIX]: print each change under a prefix as a JSON line, until
 * interrupted or disconnected.
 * cc -o follow follow.c $(pkg-config --cflags --libs tally) */
#include <stdio.h>

#include <tally.h>

static int on_part(struct tally_bytes part, void *arg)
{
	(void)arg;
	if (fwrite(part.p, 1, part.len, stdout) != part.len ||
	    fflush(stdout) != 0)
		return TALLY_EIO;
	return 0;
}

int main(int argc, char **argv)
{
	struct tally_response response = {0};
	struct tally_opts opts = {0};
	struct tally_buf target;
	struct tally_errmsg msg;
	struct tally *t;
	int err;

	err = tally_open(&opts, &t, &msg);
	if (err) {
		(void)fprintf(stderr, "follow: %s\n", msg.text);
		return 2;
	}
	tally_buf_init(&target, 4096);
	tally_buf_str(&target, "/db/api/v1/watch");
	tally_target_add(
	    &target, "prefix", tally_bytes_str(argc > 1 ? argv[1] : ""));
	tally_buf_u8(&target, 0);
	err = tally_stream(t,
	    &(struct tally_request){
		.method = "GET",
		.target = (const char *)target.p,
		.is_read = true,
		.deadline_ms = 30000, /* progress arrives every 10 s */
	    },
	    on_part, NULL, &response);
	(void)fprintf(stderr, "follow: %s\n",
	    err ? response.error.text : "the daemon ended the watch");
	tally_response_fini(&response);
	tally_buf_fini(&target);
	tally_close(t);
	return 1;
}
