#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""lock.py NAME KEY: take a lock, and store a line of input in KEY unless the
lock was lost in the meantime."""
import sys

sys.path.append(sys.path[0] + "/../../../src/python")  # unless it is installed
import tallyfs

name, key = sys.argv[1:]
with tallyfs.Client() as db, db.lock(name, ttl=60) as held:
    print("fencing number", held.fence, flush=True)
    held.set(key, input())  # raises LockLost
