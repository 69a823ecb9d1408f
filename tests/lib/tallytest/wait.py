# SPDX-License-Identifier: Apache-2.0
"""Waiting for conditions."""
import time

DEADLINE_S = 120  # long enough for a machine under heavy load


def wait_for(condition, what=None, timeout=DEADLINE_S):
    """Call condition until its result is true, and return that. Exceptions are not caught."""
    deadline = time.monotonic() + timeout
    pause = 0.002
    while True:
        is_late = time.monotonic() > deadline
        if result := condition():
            return result
        if is_late:
            raise AssertionError(f"timed out waiting for {what or condition.__name__}")
        time.sleep(pause)
        pause = min(pause * 1.5, 0.05)
