# SPDX-License-Identifier: Apache-2.0
"""Fixtures for tests of the mount. A module that needs other options overrides them."""
import os

import pytest

from tallytest import files
from tallytest.mount import NO_FUSE, Mount, tls_cluster


def pytest_runtest_setup():
    if NO_FUSE:
        pytest.skip(NO_FUSE)


@pytest.fixture(scope="module")
def here(module_sandbox, shared_node):
    """A mount for a whole module, in which each test uses its own names."""
    return Mount(module_sandbox, shared_node, "here").start()


@pytest.fixture(scope="module")
def there(module_sandbox, shared_node):
    """Another mount of the same daemon, which stands for another host."""
    return Mount(module_sandbox, shared_node, "there").start()


@pytest.fixture(scope="module")
def remote_cluster(module_sandbox):
    """A leader and a follower with TLS, for start_remote()."""
    return tls_cluster(module_sandbox, 2).keep_leader().start()


@pytest.fixture
def mount(sandbox, node):
    """A new mount of a new daemon, for a test that stops or reconfigures either."""
    return Mount(sandbox, node, "mount").start()


@pytest.fixture(params=["keys", "blobs"])
def space(request):
    """Run the test once in each of these directories of the mount."""
    return request.param


@pytest.fixture(autouse=True)
def clean_process():
    """Undo what a test did to this process: children, open files, directory and umask."""
    directory, umask = os.getcwd(), os.umask(0o022)
    yield
    files.kill(*files.children)
    for active in Mount.active:
        active.release()
    os.chdir(directory)
    os.umask(umask)
