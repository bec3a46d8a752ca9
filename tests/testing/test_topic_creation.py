"""`Kafka.topic` when its request is handled twice, as when the controller changes before it has responded."""

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import RequestFailed
from tests.helpers.simulated_kafka import simulated_kafka


@pytest.mark.slow
def test_only_a_generated_name_proves_that_an_existing_topic_is_the_new_one(monkeypatch):
    create = ClusterClient.create_topic

    async def create_twice(*arguments):
        await create(*arguments)
        return await create(*arguments)

    monkeypatch.setattr(ClusterClient, "create_topic", create_twice)
    with simulated_kafka() as kafka:
        generated = kafka.topic(partitions=2)
        assert len(kafka.leaders(generated)) == 2
        with pytest.raises(RequestFailed, match="TOPIC_ALREADY_EXISTS"):
            kafka.topic("orders")
        assert list(kafka.created_topics()) == [generated]
