"""Tests the errors for schema and seed files with comments or very long integers."""

from __future__ import annotations

import pytest

from blumfeld.launch.seed.seed_file import SeedError, read_seed
from blumfeld.schemas import json_text
from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.serde import guess_schema_type

LONG = "9" * 5000


@pytest.mark.parametrize("comment", ["// note\n", "/* a\nb */ ", "# note\n"])
def test_a_comment_does_not_make_a_schema_protobuf(comment):
    text = comment + '{"type": "object"}'
    assert guess_schema_type(text, "s.json") == "JSON"
    assert guess_schema_type(comment + "message A {}") == "PROTOBUF"
    with pytest.raises(InvalidSchemaError, match="JSON does not allow comments"):
        json_text.load(text)


def test_a_long_integer_in_a_schema_is_refused_without_advice_about_python():
    with pytest.raises(InvalidSchemaError, match=r"limit of 4,300 digits; use a shorter one$"):
        json_text.load(f'{{"maximum": {LONG}}}')


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("s.json", '// note\n{\n"topics": {}\n}', "line 1: invalid JSON: JSON does not allow comments"),
        ("s", '/* note */\n{\n"topics": {}\n}', "JSON does not allow comments"),
        ("s.json", '{"topics": {"t": {"partitions": LONG}}}', "digits"),
        ("s.toml", "topics.t.partitions = LONG", "digits"),
        ("s.yaml", "topics: {t: {records: [{value: {a: LONG}}]}}", "digits"),
    ],
)
def test_seed_errors_name_the_cause(tmp_path, name, text, message):
    (tmp_path / name).write_text(text.replace("LONG", LONG))
    with pytest.raises(SeedError, match=message) as caught:
        read_seed(tmp_path / name)
    assert "sys." not in str(caught.value)
