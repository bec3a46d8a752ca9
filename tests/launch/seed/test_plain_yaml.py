"""Tests that a YAML seed has the same meaning with and without libyaml."""

from __future__ import annotations

import tracemalloc

import pytest
import yaml

from blumfeld.launch.seed.plain_yaml import MAX_DEPTH, InvalidYamlError, parse
from blumfeld.launch.seed.progress import SeedProgress


@pytest.fixture(autouse=True, params=[True, False], ids=["libyaml", "python"])
def parser(request, monkeypatch):
    monkeypatch.setattr(yaml, "__with_libyaml__", request.param and yaml.__with_libyaml__)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "---\na: [b, {c: [d, ~]}, []]\n...\n",
        'a: "\\ud83d\\ude00"',
        "a: [b,\n\ufeffc]",
        "a: {b:, c:d}",
        "a: ! ",
        "- &a {b: [c]}\n- *a\n- [[*a]]",
        "- [{a: &b [c]}]\n- *b",
        "- {<<: [{a: b}, {a: c, d: e}], f: g}",
        "- &all [{a: b}, {c: d}]\n- {<<: *all, c: e}",
        "a: {b: &c {<<: {d: e}, d: f}}\n<<: *c",
        "- {<<: {a: b, a: c}}\n- {<<: [{a: b, a: c}]}",
        "- !!omap [{a: b}]\n- !!set {a}\n- !!int 0x10\n- !!binary AA==",
    ],
)
def test_a_document_is_read_as_pyyaml_reads_it(text):
    assert parse(text, SeedProgress()) == yaml.safe_load(text)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("- a\n- {b: c, b: d}", "line 2: duplicate key 'b'"),
        ("- a\n- *b", "line 2: invalid YAML: found undefined alias 'b'"),
        ("- &a b\n- &a c", "line 2: invalid YAML: duplicate anchor 'a'"),
        ("a\n---\nb", "line 2: invalid YAML: a second document"),
        ("a:\n\tb: c", "line 2: .* not tabs"),
        ("- a\n- [!!bool perhaps]", "line 2: .* does not match its tag"),
        ("!!timestamp noon", "line 1: .* does not match its tag"),
        pytest.param("!!int " + "1" * 5000, "limit of 4,300 digits", id="long"),
        pytest.param("- " * 200_000, "nested too deeply; use at most 200 levels", id="deep"),
    ],
)
def test_an_error_names_its_line_and_cause(text, message):
    with pytest.raises(InvalidYamlError, match=message):
        parse(text, SeedProgress())


def test_the_limit_of_nesting():
    assert parse("- " * MAX_DEPTH, SeedProgress())
    with pytest.raises(InvalidYamlError, match="nested too deeply"):
        parse("- " * (MAX_DEPTH + 1), SeedProgress())


@pytest.mark.slow
def test_the_nodes_of_finished_records_are_freed():
    text = "records:\n" + "  - {value: {book: 1234, shelf: B}}\n" * 200
    tracemalloc.start()
    try:
        records = parse(text, SeedProgress())["records"]
        kept, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert len(records) == 200
    assert peak < 2 * kept
