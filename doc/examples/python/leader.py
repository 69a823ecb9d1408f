#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""leader.py NAME ID: wait to become the leader, publish ID in the key NAME, and
lead until the lease is lost."""
import sys

sys.path.append(sys.path[0] + "/../../../src/python")  # unless it is installed
import tallyfs

name, identity = sys.argv[1:]
with tallyfs.Client() as db, db.lock(name) as held:
    held.set(name, identity)
    while True:
        held.sleep(1)  # the leader's work goes here; raises LockLost
