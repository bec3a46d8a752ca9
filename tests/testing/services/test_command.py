"""The arguments of `run`."""

import sys
from pathlib import Path

import pytest

from blumfeld.testing.services.command import parse_command


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("python -m shop", [sys.executable, "-m", "shop"]),
        (["python3", Path("a b.py"), 8080], [sys.executable, "a b.py", "8080"]),
        (Path("a b/shop"), ["a b/shop"]),
        ("""sh -c 'a | b' "c && d" \\; '>'""", ["sh", "-c", "a | b", "c && d", ";", ">"]),
        ("shop $HOME *.py #1 --url=x?a=1&b=2 a=b", ["shop", "$HOME", "*.py", "#1", "--url=x?a=1&b=2", "a=b"]),
    ],
)
def test_a_command_becomes_words(command, words):
    assert parse_command(command, None, None, None).words == words


@pytest.mark.parametrize("rest", ["| tee", "|| b", "&& b", "; b", "&", "> log", ">>log", "2>&1", "&>/dev/null", "< in"])
def test_a_shell_operator_is_rejected_with_a_command_that_works(rest):
    with pytest.raises(ValueError, match="no shell runs the command") as raised:
        parse_command(f"shop {rest}", None, None, None)
    assert str(raised.value).endswith(repr(["sh", "-c", f"shop {rest}"]))


@pytest.mark.parametrize(
    ("given", "error", "message"),
    [
        ({"command": " "}, ValueError, "an empty command"),
        ({"command": "A=1 shop"}, ValueError, "pass it in env="),
        ({"command": "shop 'a"}, ValueError, "No closing quotation"),
        ({"command": None}, TypeError, "command: expected a string or a list"),
        ({"command": ["shop", None]}, TypeError, "command: expected str"),
        ({"reads": 3}, TypeError, "reads: expected str"),
        ({"env": ["A=1"]}, TypeError, "env: expected a mapping"),
        ({"env": {"A": {}}}, TypeError, "A: expected a str"),
        ({"cwd": "/no/such"}, FileNotFoundError, "cwd: there is no directory /no/such"),
    ],
)
def test_a_bad_argument_is_named(given, error, message):
    with pytest.raises(error, match=message):
        parse_command(**{"command": "shop", "reads": None, "env": None, "cwd": None, **given})


def test_topics_and_variables_are_converted():
    command = parse_command("shop", ("a", "b", "a"), {"N": 1, "ON": True, "FILE": Path("x"), "HOME": None}, None)
    assert command.reads == ["a", "b"]
    assert command.variables == {"N": "1", "ON": "true", "FILE": "x", "HOME": None}
