"""Reads the instructions and the environment of the Dockerfile, and the services of a Compose file."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

ROOT = Path(__file__).parents[3]


def dockerfile(directory: Path = ROOT) -> list[tuple[str, str]]:
    """Return the Dockerfile as (instruction, arguments) pairs, with continued lines joined."""
    text = (directory / "Dockerfile").read_text().replace("\\\n", " ")
    lines = [line.strip() for line in text.splitlines()]
    return [(line.split(None, 1)[0], line.split(None, 1)[1]) for line in lines if line and not line.startswith("#")]


def image_environment() -> dict[str, str]:
    (arguments,) = [arguments for instruction, arguments in dockerfile() if instruction == "ENV"]
    return dict(part.split("=", 1) for part in arguments.split())


def compose_services(file: Path, variables: Mapping[str, str]) -> dict[str, Any]:
    """Return the services that have no profile, with each `${NAME:-default}` replaced."""
    text = re.sub(r"\$\{(\w+):-(\w+)\}", lambda match: variables.get(match[1]) or match[2], file.read_text())
    return {name: service for name, service in yaml.safe_load(text)["services"].items() if "profiles" not in service}
