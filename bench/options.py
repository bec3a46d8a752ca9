"""Defines the options shared by the benchmarks that compare with Apache Kafka."""

from __future__ import annotations

import argparse


def add_common(parser: argparse.ArgumentParser) -> None:
    """Add `--alone`, `--range` and `--patience` to a parser."""
    parser.add_argument("--alone", action="store_true", help="Measure only Blumfeld, not Apache Kafka")
    parser.add_argument("--range", action="store_true", help="Also print the minimum and maximum values")
    parser.add_argument(
        "--patience",
        type=float,
        default=0.0,
        metavar="SECONDS",
        help="Wait this long for an idle machine before each measurement",
    )
