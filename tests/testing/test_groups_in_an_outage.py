"""`Kafka.groups` lists the groups that have a coordinator, and notes that others may be missing."""

import pytest

from blumfeld.testing.helpers import notices
from tests.helpers.outages import NO_COORDINATOR, NO_LEADER, outage
from tests.helpers.simulated_kafka import SimulatedKafka


@pytest.mark.slow
@pytest.mark.parametrize(("state", "is_complete"), [(NO_LEADER, True), (NO_COORDINATOR, False)])
def test_a_missing_coordinator_gives_a_note(state, is_complete, monkeypatch):
    notes = []
    monkeypatch.setattr(notices, "note_takers", [lambda text, key: notes.append(text)])
    with outage(state) as cluster:
        cluster.universe.run(cluster.client.delete_topic("notes"))  # its lag cannot be read
        names = {group.group_id for group in SimulatedKafka(cluster.universe, cluster.servers).groups()}
    assert ("billing-1" in names, "billing-3" in names) == (True, is_complete)
    assert ["__consumer_offsets-0" in text for text in notes] == [True] * (not is_complete)
