"""A seed that has a copy of the `_schemas` topic."""

import json
import subprocess
import sys

import pytest

from blumfeld.launch.seed.seed_file import apply_seed, read_seed
from blumfeld.testing import Cluster
from blumfeld.testing.helpers import notices
from tests.helpers.schema_copies import stored_schema
from tests.helpers.simulated_kafka import simulated_kafka

BILL = '{"type":"record","name":"Bill","fields":[{"name":"cents","type":"int"}]}'
USER = '{"type":"record","name":"User","fields":[{"name":"age","type":"int"}]}'
TOPICS = {
    "bills": {"records": ["\0\0\0\0\1\6"]},
    "_schemas": {"records": [stored_schema("bills-value", 1, BILL)], "config": {"cleanup.policy": "compact"}},
}


@pytest.mark.parametrize(("earlier", "keys"), [([], [TOPICS["_schemas"]["records"][0]["key"]]), (["old"], ["old"])])
def test_only_an_unused_topic_is_filled(earlier, keys):
    with simulated_kafka() as kafka:
        kafka.seed({"topics": {"_schemas": {"records": [{"key": key, "value": ""} for key in earlier]}}})
        assert kafka.seed({"topics": TOPICS}) == ["bills"]
        assert [record.key.decode() for record in kafka.consume("_schemas")] == keys


def test_a_clone_to_a_running_cluster_skips_even_an_unused_topic():
    with simulated_kafka() as kafka:
        kafka.topic("_schemas")
        kafka.universe.run(apply_seed(kafka._cluster, read_seed({"topics": TOPICS})))
        assert kafka.consume("_schemas") == []


@pytest.mark.slow
def test_the_copy_precedes_the_schemas_section(monkeypatch):
    warnings = []
    monkeypatch.setattr(notices, "warn_about_file", warnings.append)
    schemas = {"users-value": {"schema": USER}, "bills-value": {"schema": json.loads(BILL)}}
    with Cluster(seed={"topics": TOPICS, "schemas": schemas}) as cluster:
        cluster.kafka.assert_produced("bills", {"cents": 3})
        assert cluster.registry.subjects() == ["bills-value", "users-value"]
    assert warnings == []


@pytest.mark.slow
def test_a_copy_that_reuses_the_id_of_a_removed_schema(monkeypatch):
    warnings = []
    monkeypatch.setattr(notices, "warn_about_file", warnings.append)
    cluster = Cluster(registry=True)
    cluster.isolation_steps.keeps_schema_ids = True
    with cluster:
        cluster.registry.register("users-value", USER)
        assert cluster.registry.decode(b"\0\0\0\0\1\6") == {"age": 3}
        cluster.kafka.delete_topic("_schemas")  # as the cleanup after a test does
        cluster.kafka.seed({"topics": TOPICS})
        cluster.kafka.assert_produced("bills", {"cents": 3})
    (warning,) = warnings
    assert "reuses the ID 1" in warning


@pytest.mark.slow
def test_run_serves_the_copy_and_shows_the_warnings_of_the_seed(tmp_path):
    seed, blumfeld = tmp_path / "seed.json", [sys.executable, "-m", "blumfeld"]
    topics = TOPICS | {"foreign": {"records": ["\0\0\0\0\7\6"]}}
    seed.write_text(json.dumps({"topics": topics, "schemas": {"bills-value": {"schema": USER}}}))
    command = [*blumfeld, "run", "--seed", seed, "--", *blumfeld, "consume", "bills", "--from-start"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=True)
    assert '{"cents": 3}' in result.stdout
    assert "schemas.bills-value is not registered" in result.stderr
    assert "in the topic foreign that consumers may misread" in result.stderr
