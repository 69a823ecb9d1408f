# SPDX-License-Identifier: Apache-2.0
"""usage: conf_client.py LIBTALLY|python [OPTION=VALUE...]

For each line of standard input, print the value of the key that it names, through one client.
A line KEY=VALUE sets it first. A key whose name ends in "lock" is locked first, and unlocked at
the end of the input."""
import contextlib
import ctypes
import os
import sys


def with_python(source, options):
    import tallyfs
    try:
        client = tallyfs.Client(source, timeout=int(options.pop("timeout_ms")) / 1000, **options)
        with contextlib.ExitStack() as locks:
            for line in sys.stdin:
                key, _, new = line.strip().partition("=")
                if new:
                    client.set(key, new)
                if key.endswith("lock"):
                    locks.enter_context(client.lock(key))
                print(client.get(key).decode(), flush=True)
    except (tallyfs.Error, ValueError, OSError) as error:
        sys.exit(str(error))


def with_libtally(source, options):
    lib, client, value = ctypes.CDLL(sys.argv[1]), ctypes.c_void_p(), ctypes.c_char_p()
    lib.tally_last_error.restype = ctypes.c_char_p
    words = (ctypes.c_char_p * (len(options) + 1))(*("=".join(o).encode() for o in options.items()))

    def check(err):
        if err:
            sys.exit(lib.tally_last_error().decode())

    check(lib.tally_client_open(source and os.fsencode(source), words, ctypes.byref(client)))
    lease = ctypes.c_void_p()
    for line in sys.stdin.buffer:
        key, _, new = line.strip().partition(b"=")
        if new:
            check(lib.tally_client_set(
                client, key, new, ctypes.c_size_t(len(new)), ctypes.c_uint64(0), None))
        if key.endswith(b"lock"):
            check(lib.tally_lease_acquire(client, key, 60, 0, ctypes.byref(lease)))
        check(lib.tally_client_get(client, key, ctypes.byref(value), None, None))
        print(value.value.decode(), flush=True)
    if lease:
        check(lib.tally_lease_release(lease))


given = dict(word.split("=", 1) for word in sys.argv[2:])
(with_python if sys.argv[1] == "python" else with_libtally)(given.pop("source", None), given)
