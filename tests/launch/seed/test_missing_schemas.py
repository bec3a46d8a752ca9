"""When `blumfeld clone` copies the schemas, and what it says if it does not."""

import pytest

from blumfeld.cli.commands import up
from blumfeld.client.admin.acls import Operation, ResourceType
from blumfeld.launch.seed.missing_schemas import add_or_report_schemas
from blumfeld.launch.seed.seed_file import apply_seed, read_seed
from blumfeld.registry.records import CONFIG, MODE, subject_record
from tests.helpers.limited_rights import ADMIN, DEVELOPER, OPERATOR, limited_rights
from tests.helpers.schema_copies import stored_schema
from tests.helpers.simulated_kafka import simulated_kafka

ID = "\0\0\0\0\1"
RECORDS = {
    "_schemas": [stored_schema(f"s{number}", number, '"string"') for number in (1, 2, 3)],
    "values": [ID + "\4ab"],
    "keys": [{"key": ID + "\0", "value": None}],
    "headers": [{"value": "\0", "headers": {"__value_schema_id": ID}}],
    "foreign": ["\0\0\0\0\7\0"],
    "mixed": ["\0\0\0\0\7\0", ID + "\0"],
    "integers": ["\0\0\1abcde"],
}


@pytest.fixture(scope="module")
def cluster():
    with limited_rights() as cluster:
        topics = {name: {"partitions": 1, "records": records} for name, records in RECORDS.items()}
        cluster.universe.run(apply_seed(cluster.client, read_seed({"topics": topics})))
        cluster.deny(OPERATOR, ResourceType.TOPIC, "_schemas", Operation.READ)
        cluster.deny(DEVELOPER, ResourceType.TOPIC, "_schemas")
        yield cluster


@pytest.mark.quick_sample(one_in=16)
@pytest.mark.parametrize(
    ("user", "options", "schemas", "warning"),
    [
        (ADMIN, "-t values --records 1 --registry", 3, None),
        (ADMIN, "-t values -t _schemas --records 1 --registry", 3, None),
        (ADMIN, "-t values -t _schemas --records 1 --save file", 3, None),
        (ADMIN, "-t _schemas --save file", 0, None),
        (ADMIN, "-t _schemas --records 0 --save file", 0, None),
        (ADMIN, "-t _schemas --records 1 --save file", 3, None),
        (ADMIN, "-t pay -t integers --records 1 --registry", 0, None),
        (ADMIN, "-t foreign -t values --records 1 --registry", 3, "lacks their IDs"),
        (ADMIN, "-t mixed --records 2 --registry", 3, "lacks their IDs"),
        (ADMIN, "-t values --registry", 0, None),
        (ADMIN, "-t pay -t integers --records 1", 0, None),
        (ADMIN, "-t values --records 1", 0, "Add --registry"),
        (ADMIN, "-t keys --records 1 --save file", 0, "Add --topic _schemas"),
        (ADMIN, "-t headers --records 1 --save file", 0, "Add --topic _schemas"),
        (ADMIN, "--records 1 --save file", 0, "and a --topic for each other topic"),
        (ADMIN, "-t foreign --records 1 --registry", 0, "lacks their IDs"),
        (ADMIN, "-t _schemas --records 1 --to $servers --save file", 3, "the target already has the topic _schemas"),
        (ADMIN, "-t keys --records 1 --to $servers --save file", 0, "If the target already has that topic"),
        (OPERATOR, "-t values --records 1 --registry", 0, "may not read the topic _schemas"),
        (OPERATOR, "-t _schemas --save file", 0, None),
        (DEVELOPER, "-t values --records 1 --save file", 0, "may not read the topic _schemas"),
        (DEVELOPER, "-t pay --records 1 --registry", 0, None),
        (DEVELOPER, "-t pay --records 1 --save file", 0, None),
    ],
)
def test_a_clone_has_all_schemas_or_warns(cluster, tmp_path, monkeypatch, user, options, schemas, warning):
    started = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(up.command, "callback", lambda seed_file, **_: started.append(read_seed(seed_file)))
    code, _, errors, _ = cluster.run_as(user, f"clone $servers {options}")
    assert code == 0, errors
    copy = (started[0] if started else read_seed("file")).schemas_topic
    assert (len(copy.records) if copy else 0) == schemas
    assert not (schemas and "use --records" in errors)
    if warning is None:
        assert "schema" not in errors
    else:
        assert warning in errors


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("is_named", [False, True], ids=["added", "named"])
def test_the_modes_of_the_source_are_copied_only_if_its_topic_is_named(is_named):
    modes = [subject_record(MODE, "", {"mode": "READONLY"}), subject_record(MODE, "s1", {"mode": "IMPORT"})]
    config = subject_record(CONFIG, "s1", {"compatibilityLevel": "NONE"})
    *mode_records, config_record = [{"key": key.decode(), "value": value.decode()} for key, value in (*modes, config)]
    others = [*RECORDS["_schemas"], config_record, {"key": "malformed", "value": ""}]
    source = {"_schemas": {"partitions": 1, "records": mode_records + others}}
    seed = read_seed({"topics": {"keys": {"records": RECORDS["keys"]}, **(source if is_named else {})}})
    with simulated_kafka() as kafka:
        kafka.universe.run(apply_seed(kafka._cluster, read_seed({"topics": source})))
        kafka.universe.run(add_or_report_schemas(kafka._cluster, seed, "advice", adds=True))
    expected = mode_records + others if is_named else others
    assert [record.key.decode() for record in seed.schemas_topic.records] == [record["key"] for record in expected]


def test_a_source_without_the_topic_gets_no_advice_to_copy_it(capsys):
    seed = read_seed({"topics": {"keys": {"records": RECORDS["keys"]}}})
    with simulated_kafka() as kafka:
        kafka.universe.run(add_or_report_schemas(kafka._cluster, seed, "advice", adds=True))
    assert "wrongly. The source has no topic _schemas" in capsys.readouterr().err
    assert seed.schemas_topic is None
