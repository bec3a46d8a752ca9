"""A test that leaves a client open fails by name, and the tests after it are not blamed."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = """
import asyncio

import aiokafka, confluent_kafka, kafka as kafka_python

from tests.plugins import leaked_clients

leaked_clients.THREAD_EXIT_S = 0.2
KEPT = []

def test_librdkafka(kafka_clients):
    KEPT.append(confluent_kafka.Producer(kafka_clients.confluent))

def test_kafka_python(kafka_clients):
    kafka_python.KafkaConsumer(**kafka_clients.kafka_python)

def test_aiokafka(kafka_clients):
    async def start():
        KEPT.append(aiokafka.AIOKafkaProducer(**kafka_clients.aiokafka))
        await KEPT[-1].start()
    asyncio.run(start())

def test_closed(kafka_clients):
    leaked_clients.THREAD_EXIT_S = 60
    KEPT.append(kafka_python.KafkaConsumer(**kafka_clients.kafka_python))
    KEPT[-1].close()

def test_in_a_reference_cycle(kafka_clients):
    cycle = [confluent_kafka.Producer(kafka_clients.confluent)]
    cycle.append(cycle)
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="Only Linux lists the threads of librdkafka")
def test_only_the_tests_that_leak_a_client_fail(tmp_path):
    (tmp_path / "test_leaks.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-p", "tests.plugins.leaked_clients", "-rE", str(tmp_path)]
    output = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False).stdout
    assert re.findall(r"^ERROR \S*::test_(\w+)", output, re.MULTILINE) == ["librdkafka", "kafka_python", "aiokafka"]
    assert "5 passed" in output
