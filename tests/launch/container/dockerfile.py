"""Reads the instructions and the environment of the Dockerfile."""

from __future__ import annotations

from pathlib import Path

ROOT = Path(__file__).parents[3]


def dockerfile() -> list[tuple[str, str]]:
    """Return the Dockerfile as (instruction, arguments) pairs, with continued lines joined."""
    text = (ROOT / "Dockerfile").read_text().replace("\\\n", " ")
    lines = [line.strip() for line in text.splitlines()]
    return [(line.split(None, 1)[0], line.split(None, 1)[1]) for line in lines if line and not line.startswith("#")]


def image_environment() -> dict[str, str]:
    (arguments,) = [arguments for instruction, arguments in dockerfile() if instruction == "ENV"]
    return dict(part.split("=", 1) for part in arguments.split())
