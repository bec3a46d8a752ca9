"""Tests for an installation without extras. The development extras would hide these faults."""

import importlib.util
import os
import re
import subprocess
import sys
from pathlib import Path

from confluent_kafka import Consumer, Producer

import blumfeld
from blumfeld.cli.main import COMMANDS


def test_no_extra_is_installed():
    assert "site-packages" in blumfeld.__file__
    assert not [name for name in ("re2", "cryptography", "jwt", "jsonschema") if importlib.util.find_spec(name)]


def test_every_command_has_help():
    for command in COMMANDS:
        subprocess.run([sys.executable, "-m", "blumfeld", command, "--help"], check=True, capture_output=True)


def test_a_pattern_subscription_with_the_consumer_protocol(kafka):
    for topic in ("orders-eu", "orders-us", "payments-7", "other"):
        kafka.produce(kafka.topic(topic), topic)
    settings = {"group.id": "g", "group.protocol": "consumer", "auto.offset.reset": "earliest"}
    consumer = Consumer({"bootstrap.servers": kafka.bootstrap_servers, **settings})
    consumer.subscribe(["^orders.*", "^payments-[0-9]+$"])
    assert {message.value() for message in consumer.consume(3, 60)} == {b"orders-eu", b"orders-us", b"payments-7"}
    consumer.close()


def test_every_codec_on_a_compacted_topic(kafka):
    topic = kafka.topic(config={"cleanup.policy": "compact"})
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "compression.type": codec})
        producer.produce(topic, b"x" * 1000, key=codec)
        assert producer.flush(60) == 0
    assert [record.key for record in kafka.consume(topic)] == [b"gzip", b"snappy", b"lz4", b"zstd"]


def test_tables_and_log_dumps(kafka_cluster, tmp_path):
    cluster = kafka_cluster(data=tmp_path, timeout_s=60)
    cluster.kafka.produce(cluster.kafka.topic("orders"), "tea")
    assert "orders" in output_of("topics", "list", "-b", cluster.bootstrap_servers, FORCE_COLOR="1")
    [segment] = tmp_path.rglob("orders-0/*.log")
    assert "tea" in output_of("dump-log", "--records", segment)


def output_of(*arguments, **variables):
    command = [sys.executable, "-m", "blumfeld", *arguments]
    return subprocess.check_output(command, env={**os.environ, **variables}, text=True, timeout=120)


def test_a_service_gets_the_address_before_its_import(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nblumfeld_env = BROKERS\n")
    (tmp_path / "conftest.py").write_text("import os\nos.environ['AT_IMPORT'] = os.environ['BROKERS']\n")
    (tmp_path / "test_address.py").write_text(
        "import os\ndef test(kafka):\n    assert os.environ['AT_IMPORT'] == kafka.bootstrap_servers\n"
    )
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=tmp_path, check=True, timeout=120)


def test_three_brokers_with_authentication(kafka_cluster):
    cluster = kafka_cluster(brokers=3, user="alice:secret", timeout_s=60)
    topic = cluster.kafka.topic("orders")
    cluster.brokers[2].kill()
    cluster.kafka.produce(topic, "kept")
    assert [record.value for record in cluster.kafka.consume(topic)] == [b"kept"]


def test_a_failure_report_describes_the_cluster(tmp_path):
    (tmp_path / "test_failing.py").write_text(
        "def test(kafka):\n    kafka.produce('orders', 'tea')\n    assert False\n"
    )
    done = subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert done.returncode == 1
    assert "Kafka state at failure" in done.stdout


UNDER_GEVENT = """
from gevent import monkey

monkey.patch_all()
from blumfeld.testing import Cluster

with Cluster() as cluster:
    cluster.broker.kill()
    cluster.broker.restart()
    assert cluster.broker.stop() == 0
"""


def test_a_cluster_stops_under_gevent():
    subprocess.run([sys.executable, "-c", UNDER_GEVENT], check=True, timeout=120)


def test_the_fixture_example_of_the_readme_under_gevent(tmp_path):
    readme = Path(__file__).with_name("README.md").read_text("utf-8")
    for name, block in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", readme, re.DOTALL):
        (tmp_path / name).write_text(block)
    command = [sys.executable, "-m", "gevent.monkey", "--module", "pytest"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
