"""The suite that `test_running_service.py` runs for each case. It uses only public names."""

import json
import os

import pytest
from copier import INPUT, OUTPUT

CASE = json.loads(os.environ["ISOLATION_CASE"])
PATIENCE_S = 30


@pytest.fixture(scope=CASE["scope"])
def service(request, kafka_broker):
    assert len(kafka_broker.brokers) == CASE["brokers"]
    command = f"python copier.py {CASE['client']} {CASE['start']}"
    if CASE["scope"] == "function":
        yield request.getfixturevalue("kafka").run(command, reads=INPUT, env=CASE["env"], timeout=PATIENCE_S)
    else:
        with kafka_broker.run(command, reads=INPUT, env=CASE["env"], timeout=PATIENCE_S) as running:
            yield running


# All tests send the same value, so a receipt of an earlier test would satisfy the silent one.
@pytest.mark.parametrize("name", ["first", "silent", "last"])
def test_orders(kafka, service, name):
    key = name.encode()
    kafka.produce(INPUT, "order", key=key)
    kafka.produce(INPUT, "end", key="end")
    kafka.assert_produced(OUTPUT, "end", timeout=PATIENCE_S)  # any duplicate precedes this record
    if name == "first":
        assert ("kafka-python 2.0." in service.output) == (CASE["client"] == "kafka-python-2.0")
    kafka.assert_produced(OUTPUT, "order", times=1, timeout=0.1)
    for topic in (INPUT, OUTPUT):
        assert [record.key for record in kafka.consume(topic, offset=0)] == [key, b"end"]
