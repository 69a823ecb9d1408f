# SPDX-License-Identifier: Apache-2.0
"""The soak test's measurements, and its rule for growth."""
import os

import pytest

import growth

HOUR = 3600


def grows(value_at, resource="memory_kib"):
    samples = [(seconds, value_at(seconds)) for seconds in range(0, HOUR + 1, 10)]
    return growth.keeps_growing(growth.periods(samples, HOUR), resource)


def test_a_slow_leak_grows():
    assert grows(lambda t: 50000 + t / 2)


def test_a_leak_under_a_sawtooth_grows():
    assert grows(lambda t: t % 120 * 100 + 4 * t, "disk_kib")


def test_a_descriptor_lost_every_ten_minutes_grows():
    assert grows(lambda t: 40 + t // 600, "descriptors")


def test_a_sawtooth_does_not_grow():
    assert not grows(lambda t: t % 170 * 100, "disk_kib")


def test_a_cache_that_fills_does_not_grow():
    assert not grows(lambda t: min(t, 1500) * 100)


def test_a_single_step_does_not_grow():
    assert not grows(lambda t: 90000 if t > 2000 else 10000)


def test_rising_spikes_do_not_grow():
    assert not grows(lambda t: 0 if t % 100 else t * 100)


def test_a_series_that_returns_to_its_level_does_not_grow():
    assert not grows(lambda t: t * 100 if t % 100 else 0)


def test_a_rise_within_the_tolerance_does_not_grow():
    assert not grows(lambda t: t / 4)


def test_a_period_without_samples_is_an_error():
    with pytest.raises(AssertionError, match="no samples"):
        growth.periods([(0, 1), (1000, 1), (HOUR, 1)], HOUR)


def test_leaked_memory_and_descriptors_are_measured():
    before = growth.process_usage(os.getpid())
    leak = b"x" * (64 << 20)
    with open(os.devnull):
        after = growth.process_usage(os.getpid())
    assert after["descriptors"] == before["descriptors"] + 1
    assert after["memory_kib"] - before["memory_kib"] > len(leak) // 2 // 1024


def test_disk_use_counts_data_but_not_holes(sandbox):
    with open(sandbox.write("a/file", os.urandom(1 << 20)), "r+b") as file:
        file.truncate(1 << 30)
        os.fsync(file.fileno())
    assert 1024 <= growth.disk_usage(sandbox.dir)["disk_kib"] < 8192
