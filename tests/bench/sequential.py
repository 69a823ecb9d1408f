# SPDX-License-Identifier: Apache-2.0
"""Repeat one call of a Python client. Print calls per second, and p50 and p99 in microseconds.

usage: sequential.py tally|etcd HOST:PORT get|set SECONDS
"""
import os
import sys
import time

KEY, VALUE = "bench/python", b"x" * 100


def connect(system, address):
    """Return the calls by name."""
    if system == "etcd":
        import etcd3
        db = etcd3.client(*address.split(":"), grpc_options=[("grpc.enable_http_proxy", 0)])
        return {"get": lambda: db.get(KEY)[0], "set": lambda: db.put(KEY, VALUE)}
    import tallyfs
    os.environ["TALLY_URL"] = "http://" + address
    db = tallyfs.Client()
    return {"get": lambda: db.get(KEY), "set": lambda: db.set(KEY, VALUE)}


def main(system, address, operation, seconds):
    calls = connect(system, address)
    calls["set"]()
    assert calls["get"]() == VALUE
    times = [time.perf_counter()]
    end = times[0] + float(seconds)
    while times[-1] < end:
        calls[operation]()
        times.append(time.perf_counter())
    latencies_us = sorted((after - before) * 1e6 for before, after in zip(times, times[1:]))
    count = len(latencies_us)
    print(count / (times[-1] - times[0]), latencies_us[count // 2], latencies_us[count * 99 // 100])


main(*sys.argv[1:])
