# SPDX-License-Identifier: Apache-2.0
"""A service that holds the lock NAME.held through a library until its input ends.

usage: library_client.py NAME NODES [LIBTALLY]

For each line of input, it increments NAME under that lock and prints the result. It uses
the given libtally, or else the Python module in PYTHONPATH."""
import sys
from ctypes import CDLL, byref, c_char_p, c_void_p

LEASE_S = 60
name, nodes, *library = sys.argv[1:]


def use_python():
    import tallyfs

    with tallyfs.Client(nodes, timeout=LEASE_S).lock(f"{name}.held", ttl=LEASE_S) as lock:
        for _ in sys.stdin:
            print(lock.bump(name), flush=True)


def use_libtally(lib):
    def check(err):
        assert not err, lib.tally_last_error()

    for function in lib.tally_last_error, lib.tally_call_field:
        function.restype = c_char_p
    for function in lib.tally_lease_client, lib.tally_call_new:
        function.restype = c_void_p
    client, lease = c_void_p(), c_void_p()
    options = (c_char_p * 2)(b"timeout_ms=%d" % (LEASE_S * 1000), None)
    check(lib.tally_client_open(nodes.encode(), options, byref(client)))
    check(lib.tally_lease_acquire(client, f"{name}.held".encode(), LEASE_S, 0, byref(lease)))
    fenced = c_void_p(lib.tally_lease_client(lease))
    for n, _ in enumerate(sys.stdin):
        check(lib.tally_lease_renew(lease))
        # In 0.12.0, tally_client_bump does not repeat a write whose response was lost.
        call = c_void_p(lib.tally_call_new(fenced, b"POST", b"/db/api/v1/bump"))
        lib.tally_call_arg(call, b"key", name.encode())
        lib.tally_call_arg(call, b"value", b"1")
        lib.tally_call_header(call, b"Idempotency-Key", f"{name}-{n}".encode())
        check(lib.tally_call_run(call))
        print(lib.tally_call_field(call, b"data").decode(), flush=True)
        lib.tally_call_free(call)
    check(lib.tally_lease_release(lease))


if library:
    use_libtally(CDLL(*library))
else:
    use_python()
