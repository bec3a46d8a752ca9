"""Warn if a test's mark selects one cluster while its service uses the shared broker.

Requesting both is no mistake: a test may copy records between them, or an autouse fixture may provide an address that
the test does not use. The check therefore compares the request logs of the two clusters.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from blumfeld.testing.helpers.notices import warn_without_failing
from blumfeld.testing.pytest_support import marks, short_names
from blumfeld.testing.pytest_support.traffic import Traffic, find_mistake

if TYPE_CHECKING:
    from blumfeld.testing.cluster import Cluster
    from blumfeld.testing.kafka import Kafka


def warn_about_wrong_cluster(item: pytest.Item, shared: Cluster, kafka: Kafka | None) -> None:
    """Check a test whose mark selects a cluster. `kafka` is None if the test did not set up that fixture."""
    requested = short_names.requested(item, autouse=False)
    has_address = "blumfeld_bootstrap_servers" in requested and "blumfeld_broker" not in requested
    if kafka is not None:
        mistake = find_mistake(kafka, Traffic(shared), has_address=has_address)
    elif has_address and marks.IS_APPLIED not in item.stash and Traffic(shared).has_clients:
        mistake = "the test's clients used only the shared broker"
    else:
        return
    if mistake:
        warn_without_failing(
            f"{mistake}, but @pytest.mark.kafka selects another cluster for `kafka` and its assertions. "
            "kafka_bootstrap_servers and kafka_broker ignore the mark: connect the service with "
            "kafka.bootstrap_servers or kafka_clients instead",
            (str(item.path), (item.location[1] or 0) + 1),
        )
