#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""lock.py NAME KEY: take a lock, and store a line of input in KEY unless the
lock was lost in the meantime."""
import sys

import tally

name, key = sys.argv[1:]
session, fence = tally.acquire(name, ttl=60)
print("fencing number", fence.split(":")[-1], flush=True)
try:
    line = input()  # may outlast the lease
    tally.post("set", fence=fence, key=key, value=line)
finally:
    tally.post("lock/release", session=session)
