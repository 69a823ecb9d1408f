# SPDX-License-Identifier: Apache-2.0
"""Measuring resources, and the rule that decides whether one keeps growing.

A run is divided into five equal periods, of which the first is the warm-up. A series keeps
growing if its median rises by more than a tolerance from each of the other periods to the next,
and it never returns to the first of these medians during the last period. Spikes, single steps
and the sawtooth of retention are therefore not growth."""
import contextlib
import os
from pathlib import Path
from statistics import median_low

PERIODS = 5
TOLERANCES = {
    "memory_kib": 256,
    "resident_kib": 8192,  # of a daemon, whose allocator retains freed buffers of 4 MiB
    "descriptors": 0,
    "threads": 1,  # pools start them on demand
    "disk_kib": 1024,
}


def periods(samples, duration):
    """Return the values of each period after the warm-up. A sample is (seconds, value)."""
    values = [[] for _ in range(PERIODS)]
    for seconds, value in samples:
        values[min(int(seconds * PERIODS / duration), PERIODS - 1)].append(value)
    assert all(values[1:]), "a period has no samples"
    return values[1:]


def keeps_growing(values, resource):
    """Judge the result of periods()."""
    medians = [median_low(period) for period in values]
    return min(values[-1]) > medians[0] and all(
        after - before > TOLERANCES[resource] for before, after in zip(medians, medians[1:]))


def process_usage(pid, descriptors=None):
    """Memory is anonymous memory, because the store's pages are the kernel's to cache."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    status = dict(line.split(":", 1) for line in lines)
    return {"memory_kib": sum(int(status[name].split()[0]) for name in ("RssAnon", "VmSwap")),
            "descriptors": descriptors or len(os.listdir(f"/proc/{pid}/fd")),
            "threads": int(status["Threads"])}


def disk_usage(directory):
    """Count allocated blocks. Files may disappear meanwhile."""
    blocks = 0
    for parent, directories, files in os.walk(directory):
        for name in directories + files:
            with contextlib.suppress(FileNotFoundError):
                blocks += os.lstat(os.path.join(parent, name)).st_blocks
    return {"disk_kib": blocks // 2}
