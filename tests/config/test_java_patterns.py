"""Tests for the Java regular expressions used in mapping rules and allow-lists."""

from __future__ import annotations

import re

import pytest

from blumfeld.config.java_patterns import compile_java_pattern
from blumfeld.config.kafka_config import load
from blumfeld.config.values import ConfigError
from blumfeld.security.tls.principal_mapper import PrincipalMapper

CASES = [
    (r"(?<name>a+)-\k<name>", "aa-aa", "aa-a"),
    (r"\p{Alnum}+", "a1", "ä"),
    (r"[\p{Alpha}_-]+\P{Digit}", "a_-!", "a1"),
    (r"\p{L}+\p{IsLu}", "äÖ", "äö"),
    (r"\w+", "jorg", "jörg"),
    (r"(?U)\w+", "jörg", "j g"),
    (r"\Qa.b\E.", "a.bc", "axbc"),
    (r"[a-z&&[^x]]+", "abc", "axc"),
    (r"[a-c[0-3]]+", "a3", "a4"),
    (r"[^a-c[0-3]]", "d", "2"),
    (r"[^\W\d]", "a", "1"),
    (r"[]a]+", "]a", "b"),
    (r"^a(?i)b|c", "C", "Ab"),
    (r"((?i)a)b", "Ab", "AB"),
    (r"(?i)ä", "ä", "Ä"),
    (r"(?iu)ä", "Ä", "a"),
    (r"a++b(?<=[ab])(?!c)\z", "aab", "aa"),
    (r"\h\x41\x{42}\u0043\0104\,\/", " ABCD,/", "ABCD,/"),
    (r"[^,]++,b", "a,b", "a,,b"),
    (r"(?:ab?c)*+", "acabc", "a"),
    (r"((x)|y|z)*+", "xyz", "xyw"),
    (r"(a|ab){2}+c[)*+]\)*+", "abac*))", "aabc*"),
    (r"(a)\1{2}\R", "aaa\r\n", "aa\n"),
]
"""Tuples of a pattern, a string that matches in Java, and a string that does not."""


@pytest.mark.parametrize(("pattern", "matching", "other"), CASES)
def test_patterns_match_as_in_java(pattern: str, matching: str, other: str) -> None:
    compiled = compile_java_pattern(pattern)
    assert compiled.fullmatch(matching)
    assert not compiled.fullmatch(other)


@pytest.mark.parametrize(
    "pattern", ["(", ")", "[a", "[z-a]", "a\\", r"\p{InGreek}", r"\G", r"\x{110000}", "(?q)", "(" * 2000]
)
def test_invalid_and_unsupported_patterns_are_rejected(pattern: str) -> None:
    with pytest.raises(re.error):
        compile_java_pattern(pattern)


def users(rules: str) -> PrincipalMapper:
    return PrincipalMapper(load(file=("server.properties", f"ssl.principal.mapping.rules={rules}".encode())))


NAMED, POSIX = "RULE:^CN=(?<name>[^,]+).*$/$1/", r"RULE:^CN=(\\p{Alnum}+),.*$/$1/"


@pytest.mark.parametrize("rules", [NAMED, POSIX, f"{NAMED},{POSIX}", NAMED.replace("$1", "${name}")])
def test_principal_mapping_rules_accept_java_syntax(rules: str) -> None:
    assert users(rules).from_subject("CN=sam,O=Shop").name == "sam"


def test_a_replacement_must_name_a_group_of_its_pattern() -> None:
    with pytest.raises(ConfigError, match="group other, which its pattern does not define"):
        users(NAMED.replace("$1", "${other}"))
