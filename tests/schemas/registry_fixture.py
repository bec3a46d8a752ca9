"""The fixture for a registry that the tests of one module share. Test modules import it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from blumfeld.schemas.registry_client import RegistryClient
from blumfeld.testing import Cluster
from tests.registry.process import RegistryProcess


@pytest.fixture(scope="module", name="registry")
def registry_fixture() -> Iterator[RegistryClient]:
    """A registry on its own broker, so that its subjects do not reach the tests of the session's broker."""
    with Cluster() as cluster, RegistryProcess(cluster.bootstrap_servers) as process:
        yield RegistryClient(process.url, timeout_s=60)
