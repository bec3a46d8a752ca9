"""Tests that every property name in the source is spelled as in the option tables.

Names also stand in constants, tables and f-strings, so the check goes by their form and not by their use. It searches
the text, because parsing every module would take several seconds.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from difflib import get_close_matches
from pathlib import Path

import pytest

from blumfeld.config.group_options import GROUP_OPTIONS
from blumfeld.config.options import AUTHORIZER_PROPERTIES, BROKER_OPTIONS, TOPIC_OPTIONS
from blumfeld.config.values import Type

_ROOT = Path(__file__).parents[2]
_OTHER_NAMES_FILE = Path(__file__).with_name("other_dotted_names.txt")
_OTHER_NAMES = set(re.sub(r"#.*", "", _OTHER_NAMES_FILE.read_text(encoding="utf-8")).split())
_PROPERTIES = {*BROKER_OPTIONS, *TOPIC_OPTIONS, *GROUP_OPTIONS, *AUTHORIZER_PROPERTIES}
_NAMES = _PROPERTIES | _OTHER_NAMES
_WORDS = {word for name in _PROPERTIES for word in name.split(".")}
_FIRST_WORDS = {name.partition(".")[0] for name in _PROPERTIES}
_SHORT_PROPERTIES = [name for name in _PROPERTIES if name.count(".") < 2]
"""The names that can be misspelled so that no dot remains."""

_INTEGERS = {Type.INT, Type.LONG, Type.SHORT}
_TEXTS = {Type.STRING, Type.CLASS, Type.PASSWORD}
_GETTERS = {
    **dict.fromkeys(("int", "long", "short", "optional_int"), _INTEGERS),
    **dict.fromkeys(("str", "optional_str"), _TEXTS),
    **dict.fromkeys(("is_given", "settings", "text"), tuple(Type)),
    "bool": {Type.BOOLEAN},
    "double": {Type.DOUBLE},
    "list": {Type.LIST},
}
_GETTER_CALL = re.compile(rf"""config\.({"|".join(_GETTERS)})\(\s*["']([^"']+)["']""")
_LITERAL = re.compile(r"""["']((?:[\w.-]|\{[^{}\s]*\})+)["'=]""")
"""A string that is one name or `name=value`. In an f-string, parts of the name can be expressions."""
_IN_TEXT = re.compile(r"(?<![\w.{}-])[a-z]++(?:\.[a-z0-9]++){2,}(?![\w(]|\.[\w*{<])")
"""A name of at least three words anywhere, such as in a message or a comment."""
_UNRELATED = re.compile(
    r"(org|io|com|kafka\.security|java|javax|jdk|aiokafka)\..*"
    r"|blumfeld\.(broker|cluster|coordinator|launch|storage|kernel|protocol|schemas|security)\b.*"
    r"|.*\.(checkpoint|html|json|jsonl|log|pem|properties|py|index|tsv)"
)
"""Java classes and system properties, loggers and generated modules, and files."""
_LISTENER_PREFIX = re.compile(r"^listener\.name\.[^.]*\.?((\{\}|plain)\.)?")


def _is_known(name: str) -> bool:
    """Return whether a name is known or is a module. An expression, or a dot at either end, stands for any text."""
    if name in _NAMES:
        return True
    if name.startswith(".") or name.endswith(".") or "{}" in name:
        pattern = re.escape(re.sub(r"^(?=\.)|(?<=\.)$", "{}", name)).replace(r"\{\}", ".*")
        return any(map(re.compile(pattern).fullmatch, _NAMES))
    path = _ROOT.joinpath(*name.split("."))
    return path.is_dir() or path.with_suffix(".py").is_file()


def _is_misspelled(literal: str) -> bool:
    name = _LISTENER_PREFIX.sub("", re.sub(r"\{[^{}]*\}", "{}", literal))
    if "." not in name:
        is_word = name.isalpha() and name.islower() and name not in _NAMES
        return is_word and bool(get_close_matches(name, _SHORT_PROPERTIES, n=1, cutoff=0.88))
    if prefix := re.fullmatch(r"(\w+)\.(\{\})?", name):  # such as "ssl." or f"group.{name}"
        is_related = bool(get_close_matches(prefix[1], _FIRST_WORDS, n=1, cutoff=0.75))
    else:
        is_related = not _WORDS.isdisjoint(name.split("."))
    return is_related and not _UNRELATED.fullmatch(name) and not _is_known(name)


def wrong_names(source: str) -> Iterator[str]:
    """Yield each name in the source that resembles a property and is none, or that is read as the wrong type."""
    for getter, name in _GETTER_CALL.findall(source):
        if name not in BROKER_OPTIONS or BROKER_OPTIONS[name].type not in _GETTERS[getter]:
            yield name
    yield from filter(_is_misspelled, set(_LITERAL.findall(source)))
    for name in set(_IN_TEXT.findall(source)):
        if _is_misspelled(name) and get_close_matches(name, _PROPERTIES, n=1, cutoff=0.88):
            yield name


def test_property_names_are_spelled_as_in_the_tables() -> None:
    sources = {path: path.read_text(encoding="utf-8") for path in (_ROOT / "blumfeld").rglob("*.py")}
    problems = [
        f"{path.relative_to(_ROOT)}: {name}"
        for name in sorted(set(wrong_names("\n".join(sources.values()))))
        for path, source in sources.items()
        if name in source and name in wrong_names(source)
    ]
    assert not problems, (
        "These names match no row of blumfeld/config/tables/, or a row of another type. Correct them, or list those "
        f"that are no properties in tests/style/{_OTHER_NAMES_FILE.name}:\n" + "\n".join(problems)
    )


@pytest.mark.parametrize(
    ("source", "right", "wrong"),
    [
        ('config.int("num.partitions")', "partitions", "partition"),
        ('config.int("num.partitions")', "int", "bool"),
        ('config.int("log.segment.bytes")', "log.", ""),
        ('config.is_given("log.dirs")', "log.dirs", "directories"),
        ('config["listeners"]', "listeners", "listners"),
        ('overrides.get("retention.ms")', "retention", "retension"),
        ('name == "log.dirs"', "log.dirs", "logdirs"),
        ('NAME = "min.insync.replicas"', "insync", "in_sync"),
        ('NAME = "blumfeld.control.port"', "port", "prot"),
        ('{"share.isolation.level": level}', "share", "shared"),
        ('["--set", "log.retention.ms=1"]', "log", "lgo"),
        ('f"log.retention.ms={limit}"', "ms", "millis"),
        ('f"{prefix}.min.isr"', "isr", "irs"),
        ("f\"{config.text('log.dirs')} is full\"", "dirs", "dris"),
        ('f"listener.name.{name.lower()}.ssl.client.auth"', "client", "clients"),
        ('name.startswith("delegation.token.")', "token", "tokens"),
        ('f"group.{name}"', "group", "gropu"),
        ('"Raise socket.request.max.bytes."', "request", "requests"),
    ],
)
def test_a_mistake_is_found_in_each_form(source: str, right: str, wrong: str) -> None:
    assert not list(wrong_names(source))
    assert list(wrong_names(source.replace(right, wrong)))
