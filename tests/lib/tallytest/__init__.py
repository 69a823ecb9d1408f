# SPDX-License-Identifier: Apache-2.0
"""The library of the Python tests; doc/dev/TESTING.md has an introduction."""
from .client import JSON, RAW, V1, Client, Response, refused
from .node import Cluster, Node
from .process import BUILD, FULL, SOURCE, Sandbox, require, run, seed, tally
from .wait import DEADLINE_S, wait_for

__all__ = ["BUILD", "DEADLINE_S", "FULL", "JSON", "RAW", "SOURCE", "V1", "Client", "Cluster",
           "Node", "Response", "Sandbox", "refused", "require", "run", "seed", "tally", "wait_for"]
