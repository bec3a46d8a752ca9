"""Tests that the configuration reference matches the option tables."""

from __future__ import annotations

from pathlib import Path

from blumfeld.config.document import describe_option, markdown
from blumfeld.config.options import BROKER_OPTIONS, TOPIC_OPTIONS

_PAGE = Path(__file__).parents[2] / "docs" / "reference" / "configuration.md"


def test_configuration_reference_is_up_to_date() -> None:
    assert _PAGE.read_text() == markdown(), (
        "Regenerate the page: python -m blumfeld.config.document > docs/reference/configuration.md"
    )


def test_configuration_reference_lists_every_option() -> None:
    page = markdown()
    assert all(f"| `{name}`" in page for name in (*BROKER_OPTIONS, *TOPIC_OPTIONS))


def test_option_is_described_in_plain_text() -> None:
    assert describe_option(BROKER_OPTIONS["num.partitions"]).splitlines() == [
        "num.partitions (int)",
        "  The default number of partitions for new topics.",
        "  default: 1",
        "  allowed: a whole number, at least 1",
        "  environment: KAFKA_NUM_PARTITIONS",
    ]
    assert describe_option(BROKER_OPTIONS["num.io.threads"]).endswith("accepted but has no effect.")
