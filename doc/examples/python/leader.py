#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""leader.py NAME ID: wait to become the leader, publish ID in the key NAME, and
lead until the lease is lost."""
import signal
import sys
import time

import tally

LEASE_S = 9
name, identity = sys.argv[1:]
session, fence = tally.acquire(name, ttl=LEASE_S)
tally.post("set", fence=fence, key=name, value=identity)
while True:
    signal.alarm(LEASE_S - 1)  # terminate if a renewal hangs
    time.sleep(LEASE_S / 3)  # the leader's work goes here
    tally.post("lock/renew", session=session)  # raises if the lease is lost
