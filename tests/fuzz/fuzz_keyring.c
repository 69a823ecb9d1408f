// SPDX-License-Identifier: Apache-2.0
/* Keyring states and stamps from a peer. */
#include <config.h>

#include "daemon/conf/keyring.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct keyring_state state, again;
	struct keyring_stamp stamp;
	struct tally_buf b;

	if (keyring_stamp_decode(tally_bytes(data, size), &stamp) == 0)
		tally_assert(!keyring_is_newer(&stamp, &stamp));
	if (keyring_state_decode(tally_bytes(data, size), &state))
		return 0;
	tally_buf_init(&b, KEYRING_BYTES_MAX);
	keyring_state_encode(&state, &b);
	tally_assert(keyring_state_decode(tally_buf_bytes(&b), &again) == 0);
	tally_assert(memcmp(state.key, again.key, SECRET_LEN) == 0);
	keyring_buf_fini(&b);
	return 0;
}
