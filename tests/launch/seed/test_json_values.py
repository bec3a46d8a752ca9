"""Tests structured record values in seeds."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from blumfeld.launch.seed.seed_file import SeedError, read_seed

EXPECTED = {"table": 4, "price": 1.5, "paid": True, "code": "4", "answer": "no", "items": ["tea", -1]}
FILES = {
    "yaml": "topics:\n  t:\n    records:\n      - value: "
    '{table: 4, price: 1.5, paid: true, code: "4", answer: no, items: [tea, -1]}',
    "json": json.dumps({"topics": {"t": {"records": [{"value": EXPECTED}]}}}),
    "toml": "[[topics.t.records]]\n"
    'value = {table = 4, price = 1.5, paid = true, code = "4", answer = "no", items = ["tea", -1]}',
}


@pytest.mark.parametrize("suffix", FILES)
def test_structured_value_becomes_json(suffix: str, tmp_path: Path) -> None:
    file = tmp_path / f"seed.{suffix}"
    file.write_text(FILES[suffix])
    assert read_seed(file).topics[0].records[0].value == json.dumps(EXPECTED).encode()


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize(
    ("value", "reason"),
    [
        ("&a [*a]", "nested too deeply"),
        (f"[&a0 [{'x' * 10_000}], " + ", ".join(f"&a{n + 1} [*a{n}, *a{n}]" for n in range(60)) + "]", "too large"),
        ("[!!binary AA==]", "not JSON serializable"),
    ],
    ids=["cycle", "aliases", "bytes"],
)
def test_value_without_a_json_form(value: str, reason: str, tmp_path: Path) -> None:
    file = tmp_path / "seed.yaml"
    file.write_text(f"topics:\n  t:\n    records:\n      - value: {value}\n")
    with pytest.raises(SeedError, match=rf"records\[0\].value: cannot be encoded as JSON: .*{reason}"):
        read_seed(file)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("seed.yaml", "topics: {prices: {records: [{value: {total: 987654321098765.43}}]}}"),
        ("seed.json", '{"topics": {"prices": {"records": [{"value": {"total": 987654321098765.43}}]}}}'),
        ("seed.toml", "topics.prices.records = [{value = {total = 987654321098765.43}}]"),
    ],
)
def test_numbers_keep_their_digits(tmp_path, name, text):
    (tmp_path / name).write_text(text)
    assert read_seed(tmp_path / name).topics[0].records[0].value == b'{"total": 987654321098765.43}'


def test_a_list_as_a_key_becomes_json(tmp_path):
    file = tmp_path / "seed.yaml"
    file.write_text("topics: {t: {records: [{key: [4, a], value: [4, a]}]}}")
    (record,) = read_seed(file).topics[0].records
    assert record.key == record.value == b'[4, "a"]'


@pytest.mark.parametrize("word", ["True", "TRUE", "False", "FALSE"])
def test_a_capitalized_boolean_is_converted_only_in_a_value_without_a_schema(tmp_path, word):
    text = """
        schemas:
          typed-value: {schema: {type: enum, name: E, symbols: [WORD]}}
          WORD-key: {schema: {type: string}}
        users: {WORD: WORD}
        topics:
          typed: {records: [{value: &shared {WORD: WORD}}]}
          WORD:
            records:
              - {key: [WORD], value: *shared, headers: {WORD: WORD}}
              - [[WORD], "WORD", !!str WORD, yes, no, tRUE]
              - {value: WORD}
    """
    (file := tmp_path / "seed.yaml").write_text(text.replace("WORD", word))
    seed, boolean = read_seed(file), word.lower() == "true"
    typed, plain = seed.topics
    mapping, items, scalar = plain.records
    assert json.loads(mapping.value) == {word: boolean}
    assert json.loads(items.value) == [[boolean], word, word, "yes", "no", "tRUE"]
    assert json.loads(mapping.key) == [word]
    assert mapping.headers == ((word, word.encode()),)
    assert scalar.value == word.encode()
    assert json.loads(typed.records[0].value) == {word: word}
    assert json.loads(seed.schemas[0].text)["symbols"] == [word]
    assert plain.name == word
    assert seed.users == {word: word}
