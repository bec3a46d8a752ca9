"""Passwords from the environment are hidden in each spelling that a log may have."""

from __future__ import annotations

import pytest

from blumfeld.checks.crash.dependencies.passwords import Passwords
from blumfeld.checks.crash.output import ServiceOutput


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("PGPASSWORD", 'a "@b'),
        ("DB_PASS", 'a "@b'),
        ("URL", "redis://:a%20%22%40b@db"),
        ("URL", "mongodb://app:a%20%22%40b@one,two/shop"),
        ("URL", "jdbc:postgresql://db/shop?password=a+%22%40b&user=app"),
        ("DSN", "host=db password='a \"@b'"),
        ("DSN", 'Host=db;Pwd=a "@b;Port=1'),
    ],
)
def test_a_password_is_hidden(name, value):
    hide = Passwords({name: value}).hide
    assert hide(r'a "@b, a%20%22%40b, a+%22%40b, a \"@b') == "***, ***, ***, ***"


def test_a_common_word_is_not_hidden_inside_other_words():
    hide = Passwords({"PGPASSWORD": "postgres", "DB_PASSWORD": "", "PWD": "/shop"}).hide
    assert hide("--postgres postgresql://app:postgres@db/shop") == "--postgres postgresql://app:***@db/shop"
    assert hide("postgres=postgres.jsonl -ppostgres u%3Apostgres%40h") == "postgres=postgres.jsonl -p*** u%3A***%40h"


def test_a_coloured_password_is_hidden():
    output = ServiceOutput(Passwords({"PGPASSWORD": "secret"}).hide)
    output.begin("")("password=\x1b[35msecret")
    assert output.excerpt() == output.log().split() == ["password=***"]
