"""Subclasses with their own attributes and with the signatures of 0.6.0."""

from contextlib import contextmanager
from unittest import mock

import pytest

from blumfeld.testing import Cluster, Kafka


class Stack(Cluster):
    def __init__(self, service_client):
        super().__init__()
        self._service_client = service_client

    def run(self, dish):
        self._service_client.post(dish)

    @contextmanager
    def isolated(self):
        with super().isolated():
            yield self.kafka


class Patient(Kafka):
    def topic(self, name=None, *, partitions=1, **options):
        return super().topic(f"shop.{name}", partitions=partitions, **options)

    def assert_committed(self, group, topic, offset=None, *, partition=0, timeout=5):
        return super().assert_committed(group, topic, offset, partition=partition, timeout=2 * timeout)


@pytest.mark.slow
def test_a_cluster_that_also_holds_the_client_of_a_service():
    http = mock.Mock()
    with Stack(http) as stack, stack.isolated() as kafka:
        stack.run("tea")
        kafka.produce("orders", "tea")
    stack.run("coffee")
    assert http.mock_calls == [mock.call.post("tea"), mock.call.post("coffee")]


def test_a_client_with_a_prefix(kafka):
    with Patient(kafka.bootstrap_servers) as client:
        topic = client.topic("orders")
        with client.transaction() as transaction:
            transaction.produce(topic, "tea")
            transaction.commit_offsets("shop", {(topic, 0): 1})
        assert client.assert_committed("shop", topic) == 1
