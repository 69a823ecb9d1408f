# SPDX-License-Identifier: Apache-2.0
"""The library of the Python tests; doc/dev/TESTING.md has an introduction."""
from .client import JSON, RAW, V1, Client, Response, refused
from .node import Cluster, Node
from .process import (BUILD, FULL, SOURCE, Sandbox, operations, require, require_open_files, run,
                      seed, tally)
from .slow import SlowClient, response_of, status_of
from .wait import DEADLINE_S, wait_for

__all__ = ["BUILD", "DEADLINE_S", "FULL", "JSON", "RAW", "SOURCE", "V1", "Client", "Cluster",
           "Node", "Response", "Sandbox", "SlowClient", "operations", "refused", "require",
           "require_open_files", "response_of", "run", "seed", "status_of", "tally", "wait_for"]
