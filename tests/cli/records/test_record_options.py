"""Tests that the options of `produce` and `consume` take effect, are refused, or cause a warning."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

from tests.cli.shell import blumfeld

GUIDES = Path(__file__).parents[3] / "docs" / "guides"


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("consume t --from-start --where ' '", "--where is blank"),
        ("consume t --from-start --where eu --where paid", "more than once"),
        ("consume t --offset 1 --timestamp 1h", "two start positions"),
        ("consume t --from-start --json --format {key}", "two output formats"),
        ("produce t --tombstone --key a --key b", "more than once"),
        ("produce t a:b --key-separator ''", "is empty"),
        ("produce t a --value-schema ''", "is empty"),
        ("produce t a --strip-error-headers", "needs --json"),
    ],
)
def test_an_option_that_would_be_ignored_is_refused(shell, command, reason):
    assert reason in shell.fails(*shlex.split(command))


def test_surprising_results_are_explained(shell, kafka):
    topic = kafka.topic()
    kafka.produce(topic, *"abcd")
    shell("topics", "purge", topic, "--before-offset", "2")
    assert shell("consume", topic, "--no-follow") == ""
    with kafka.transaction() as transaction:
        transaction.produce(topic, "e")
        for options, values, warning in (
            ("--offset 1", "cde", "offset 1 has been deleted"),
            ("--offset 3 --from-start", "de", "--from-start has no effect"),
            ("--from-start --headers --format {value}", "cde", "--headers has no effect"),
            ("--from-start --read-committed", "cd", f"a transaction is open in {topic}-0 at offset 4"),
        ):
            done = blumfeld("consume", topic, *options.split(), bootstrap=shell.servers)
            assert (done.returncode, done.stdout.split()) == (0, list(values))
            assert warning in done.stderr


def test_the_documented_exports_omit_aborted_records(shell, kafka):
    topic = kafka.topic()
    with kafka.transaction() as transaction:
        transaction.produce(topic, "aborted")
        transaction.abort()
    kafka.produce(topic, "kept")
    guides = "".join(page.read_text() for page in GUIDES.glob("*.md"))
    recipes = set(re.findall("blumfeld consume orders (--from-start[a-z -]* --json)", guides))
    assert recipes
    for options in recipes:
        copy = kafka.topic()
        shell("produce", copy, "--json", stdin=shell("consume", topic, *options.split()))
        assert [record.value for record in kafka.consume(copy)] == [b"kept"], options
