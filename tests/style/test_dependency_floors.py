"""An environment into which any release could be installed also accepts this version.

`tests/promise/requirements.json` has the requirements of each release by extra. The extra "" is the plain installation.
"""

from __future__ import annotations

import json
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]
RELEASES = json.loads((ROOT / "tests/promise/requirements.json").read_text(encoding="utf-8"))


def conflicts(released: dict[str, list[str]], today: dict[str, list[str]]) -> list[str]:
    """Return the lost extras, and the requirements that reject the lowest version that a release accepted."""
    floors = [Requirement(line) for lines in released.values() for line in lines]
    return [f"the extra {extra} is missing" for extra in released if extra not in today] + [
        f"{new} rejects {floor.version}"
        for extra, lines in today.items()
        if extra != "dev"
        for new in map(Requirement, lines)
        for old in floors
        if canonicalize_name(old.name) == canonicalize_name(new.name)
        for floor in old.specifier
        if floor.version not in new.specifier
    ]


@pytest.mark.parametrize("release", RELEASES)
def test_no_floor_has_risen(release):
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    plain = [f"python{project['requires-python']}", *project["dependencies"]]
    assert conflicts(RELEASES[release], {"": plain, **project["optional-dependencies"]}) == []


def test_every_release_is_recorded():
    assert len(RELEASES) == len(list(ROOT.glob("tests/promise/surface-*.json")))


def test_a_floor_that_has_risen_is_found():
    released = {"": ["PyYAML>=6.0"], "schemas": ["jsonschema>=4.18"], "tls": []}
    today = {"": ["pyyaml>=5", "jsonschema>=4.19.2"], "schemas": []}
    assert conflicts(released, today) == ["the extra tls is missing", "jsonschema>=4.19.2 rejects 4.18"]
