"""Two uses of the assertions that pass on 0.5.0."""

import dataclasses
import threading

from blumfeld.testing import Kafka


class SortedHeaders(Kafka):
    def consume(self, topic, **options):
        records = super().consume(topic, **options)
        return [dataclasses.replace(record, headers=sorted(record.headers)) for record in records]


def test_a_subclass_returns_headers_as_a_list(kafka):
    kafka.produce("parcels", "a box", headers={"to": "Ghent", "from": "Lille"})
    with SortedHeaders(kafka.bootstrap_servers) as client:
        client.assert_produced("parcels", "a box")


def test_a_predicate_asks_the_service_what_it_is_scanning(kafka):
    kafka.produce("parcels", *[f"parcel {number}" for number in range(400)])
    on_the_belt = []
    threading.Timer(0.5, on_the_belt.append, [b"parcel 12"]).start()
    threading.Timer(2.5, on_the_belt.clear).start()
    kafka.assert_produced("parcels", lambda value: value in on_the_belt, timeout=4)
