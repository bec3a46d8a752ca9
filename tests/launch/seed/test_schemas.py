"""A seed that has a copy of the `_schemas` topic."""

import json
import subprocess
import sys
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.launch.seed.schemas import load_schemas, register_schemas, served_text
from blumfeld.launch.seed.seed_file import apply_seed, read_seed
from blumfeld.schemas.registry_client import RegisteredSchema, RegistryClient, RegistryError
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


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize(("earlier", "keys"), [([], [TOPICS["_schemas"]["records"][0]["key"]]), (["old"], ["old"])])
def test_only_an_unused_topic_is_filled(earlier, keys):
    with simulated_kafka() as kafka:
        kafka.seed({"topics": {"_schemas": {"records": [{"key": key, "value": ""} for key in earlier]}}})
        assert kafka.seed({"topics": TOPICS}) == ["bills"]
        assert [record.key.decode() for record in kafka.consume("_schemas")] == keys


@pytest.mark.slow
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


NOT_FOUND = RegistryError("not found", 404, 40403)
INVALID = RegistryError("invalid schema", 422, 42201)
FAILURE = RegistryError("store failure", 500, 50001)
COPY = {"_schemas": {"records": [stored_schema("users", 2, USER), stored_schema("bills", 1, BILL)]}}


def registry_with(subjects=(), texts=None):
    """Return a fake client of a registry that lists `subjects`, and serves `texts` by their ID."""

    def schema(schema_id, _subject):
        if schema_id not in (texts or {}):
            raise NOT_FOUND
        return RegisteredSchema(texts[schema_id])

    return Mock(RegistryClient, subjects=Mock(return_value=list(subjects)), schema=schema)


@pytest.fixture
def load(monkeypatch):
    """A function that loads `COPY` and a schema for each subject without a broker, and returns the warnings."""

    async def load(client, subjects=(), *, is_unused=True):
        monkeypatch.setattr("blumfeld.launch.seed.schemas._is_topic_unused", AsyncMock(return_value=is_unused))
        seed, warnings = read_seed({"topics": COPY, "schemas": {name: {"schema": '"int"'} for name in subjects}}), []
        assert await load_schemas(None, seed, client, warnings.append) == is_unused
        return warnings

    monkeypatch.setattr("blumfeld.launch.seed.schemas.TopicLoader", Mock(return_value=AsyncMock()))
    return load


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("subjects", "texts", "reused"),
    [
        ([], {}, []),
        ([], {1: BILL}, []),
        ([], {1: BILL, 2: USER}, []),
        ([], {1: USER}, [1]),
        ([], {1: BILL, 2: BILL}, [2]),
        ([], {1: USER, 2: BILL}, [1]),
        (["not removed"], {1: USER}, []),
    ],
)
async def test_the_lowest_id_that_meant_a_different_removed_schema_is_reported(load, subjects, texts, reused):
    warnings = await load(registry_with(subjects, texts))
    assert [text.partition(" of ")[0] for text in warnings] == [f"The seed reuses the ID {each}" for each in reused]


@pytest.mark.parametrize(("error", "is_hidden"), [(None, False), (NOT_FOUND, True), (INVALID, True)])
async def test_a_subject_of_the_copy_is_kept_with_a_warning_if_its_schema_differs(load, error, is_hidden):
    client = registry_with(["bills"])
    client.look_up.side_effect = error
    warnings = await load(client, ["new", "bills"])
    assert len(warnings) == is_hidden
    assert all("schemas.bills is not registered" in text for text in warnings)
    assert [call.args[0] for call in client.register.call_args_list] == ["new"]


@pytest.mark.parametrize("subjects", [[], ["bills"]])
async def test_a_copy_that_is_not_written_causes_no_warning(load, subjects):
    client = registry_with(subjects, {1: USER})
    client.look_up.side_effect = NOT_FOUND
    assert await load(client, ["bills"], is_unused=False) == []


async def test_a_failed_request_does_not_mean_that_a_schema_differs_or_is_missing(load):
    client = registry_with(["bills"])
    client.look_up = client.schema = Mock(side_effect=FAILURE)
    with pytest.raises(RegistryError, match="store failure"):
        await load(client, ["bills"])
    with pytest.raises(RegistryError, match="store failure"):
        served_text(client, 1)


async def test_a_copy_is_written_with_a_warning_while_the_registry_fails(load):
    (warning,) = await load(Mock(subjects=Mock(side_effect=FAILURE)))
    assert "may not serve its schemas: store failure" in warning


def test_each_reference_is_registered_with_the_number_of_its_version():
    client, latest = registry_with(), {"bills": 3, "users": 5}
    client.version = lambda subject, _: RegisteredSchema("", version=latest[subject])
    references = [{"name": "Bill", "subject": "bills"}, {"name": "User", "subject": "users"}]
    seed = read_seed({"schemas": {"events": {"schema": '["Bill", "User"]', "references": references}}})
    register_schemas(client, seed.schemas)
    numbered = [each | {"version": latest[each["subject"]]} for each in references]
    client.register.assert_called_once_with("events", '["Bill", "User"]', "AVRO", numbered)


def test_a_missing_schema_has_no_text():
    assert served_text(registry_with(), 1) is None


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("existing", "is_filled"),
    [
        ({}, False),
        ({"A": {}, "_schemas": {"partitions": 2}}, True),
        ({"_schemas": {"partitions": 2, "records": [{"partition": 1, "value": "old"}]}}, False),
    ],
)
def test_the_copy_is_written_only_to_an_existing_topic_whose_partitions_are_all_unused(existing, is_filled):
    with simulated_kafka() as kafka:
        kafka.seed({"topics": existing})
        loading = load_schemas(kafka._cluster, read_seed({"topics": COPY}), None, pytest.fail)
        assert kafka.universe.run(loading) == is_filled
