"""Defines the options shared by the benchmarks that compare with Apache Kafka."""

from __future__ import annotations

import argparse
from pathlib import Path


def add_common(parser: argparse.ArgumentParser) -> None:
    """Add `--alone`, `--range` and `--patience` to a parser."""
    parser.add_argument("--alone", action="store_true", help="Measure only Blumfeld, not Apache Kafka")
    add_range_and_patience(parser)


def add_range_and_patience(parser: argparse.ArgumentParser) -> None:
    """Add `--range` and `--patience` to a parser."""
    parser.add_argument("--range", action="store_true", help="Also print the minimum and maximum values")
    parser.add_argument(
        "--patience",
        type=float,
        default=0.0,
        metavar="SECONDS",
        help="Wait this long for an idle machine before each measurement",
    )


def add_checkouts(parser: argparse.ArgumentParser) -> None:
    """Add `--checkout`, which takes a list of directories, to a parser."""
    parser.add_argument(
        "--checkout",
        type=_checkout,
        nargs="+",
        default=[],
        metavar="DIR",
        help="Also measure the Blumfeld checkouts or installations in these directories",
    )


def _checkout(text: str) -> Path:
    if not Path(text, "blumfeld", "__main__.py").is_file():
        raise argparse.ArgumentTypeError(f"{text} is not a Blumfeld checkout: it has no blumfeld/__main__.py")
    return Path(text).resolve()
