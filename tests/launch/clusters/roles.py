"""Formats and configures nodes that have separate roles."""

from __future__ import annotations

from collections.abc import Mapping

from tests.cli.shell import blumfeld

CLUSTER_ID = "4L6g3nShT-eMCtK--X86sw"


def formatted(*arguments: str) -> str:
    """Run `blumfeld format ARGUMENTS` and return its output."""
    done = blumfeld("format", *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


def options(properties: Mapping[str, str]) -> list[str]:
    return [part for name, value in properties.items() for part in ("--set", f"{name}={value}")]
