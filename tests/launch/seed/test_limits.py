"""Tests that a seed is read with progress, or refused at once with its limit."""

from __future__ import annotations

import json

import pytest

from blumfeld.client.exact_json import MAX_DEPTH
from blumfeld.launch.seed import seed_file
from blumfeld.launch.seed.progress import SeedProgress
from blumfeld.launch.seed.seed_file import SeedError, read_seed

TEMPLATES = {
    "json": '{"topics": {"t": {"records": [{"value": %s}]}}}',
    "yaml": "topics: {t: {records: [{value: %s}]}}",
    "toml": "topics.t.records = [{value = %s}]",
}


def read(tmp_path, suffix, text):
    (file := tmp_path / f"seed.{suffix}").write_text(text)
    return read_seed(file)


def multiplying(levels):
    """Return a short YAML mapping whose aliases expand to 20 ** levels entries."""
    text = "x"
    for level in range(levels):
        text = f"{{k: &a{level} {text}, " + ", ".join(f"k{n}: *a{level}" for n in range(19)) + "}"
    return text


@pytest.mark.slow
@pytest.mark.parametrize("suffix", TEMPLATES)
def test_the_advised_nesting_loads_and_much_more_is_refused(tmp_path, suffix):
    value = "[" * MAX_DEPTH + "]" * MAX_DEPTH
    assert read(tmp_path, suffix, TEMPLATES[suffix] % value).topics[0].records[0].value == value.encode()
    with pytest.raises(SeedError, match=f"nested too deeply; use at most {MAX_DEPTH} levels"):
        read(tmp_path, suffix, TEMPLATES[suffix] % ("[" * 200_000 + "]" * 200_000))


def test_toml_tables_load_at_the_advised_nesting(tmp_path):
    assert read(tmp_path, "toml", TEMPLATES["toml"] % ("{a = " * MAX_DEPTH + "1" + "}" * MAX_DEPTH)).topics[0].records


@pytest.mark.parametrize("line", ["%s = 1", "[%s]", "a = {%s = 1}"])
@pytest.mark.parametrize("part", ["a", '"a,=#"', " 'a' "])
def test_a_long_dotted_toml_key_is_refused(tmp_path, line, part):
    with pytest.raises(SeedError, match="a dotted key is nested too deeply"):
        read(tmp_path, "toml", line % ".".join([part] * 2000))


@pytest.mark.parametrize("string", ['"\\"%s"', "'%s'", '"""\n""%s""""', "'''\n''%s''''"])
def test_dots_in_toml_strings_and_comments_are_not_keys(tmp_path, string):
    dots = "a." * 2000
    seed = read(tmp_path, "toml", f"topics.t.records = [{string % dots}, {string % dots}] # {dots}")
    assert dots.encode() in seed.topics[0].records[1].value


def test_aliases_do_not_multiply_the_work_for_an_error(tmp_path, monkeypatch):
    monkeypatch.setattr(seed_file, "MAX_ITEMS", 1000)
    with pytest.raises(SeedError, match="too many entries"):
        read(tmp_path, "yaml", f"users: {multiplying(8)}")
    with pytest.raises(SeedError, match="expected a string, not"):
        read(tmp_path, "yaml", f"acls: [{multiplying(12)}]")


def test_each_step_of_reading_has_its_progress(tmp_path, monkeypatch):
    ends, begin = [], SeedProgress.begin

    def record_the_end(progress, *step):
        if getattr(progress, "done", 0):
            ends.append(progress.describe())
        begin(progress, *step)

    monkeypatch.setattr(SeedProgress, "begin", record_the_end)
    seed = read(tmp_path, "yaml", "topics:\n  t:\n    records:\n" + f"    - {json.dumps({'value': 1})}\n" * 5)
    assert ends == ["reading the seed (8 of 9 lines)"]
    assert seed.progress.describe() == "checking the seed's topic t (5 of 5 records)"


@pytest.mark.parametrize(("key", "limit"), [("partitions", 2**31 - 1), ("replication_factor", 2**15 - 1)])
def test_a_count_that_no_request_can_hold_is_refused_with_its_limit(key, limit):
    assert getattr(read_seed({"topics": {"t": {key: limit}}}).topics[0], key) == limit
    for count in (limit + 1, -limit - 2):
        with pytest.raises(SeedError, match=f"topics.t.{key}: expected a number from 1 to {limit}"):
            read_seed({"topics": {"t": {key: count}}})
