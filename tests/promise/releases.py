"""Store the interface of each release as its difference from the release before, in `surface-VERSION.json`.

`added` and `removed` hold the lines of each section of `offers`. `demands` holds the entries that changed, with null
for one that no longer exists. `0.1.0-2` is the second release of 0.1.0.

To record a release, run `python -m tests.promise.surface | python -m tests.promise.releases VERSION` with its own code.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from packaging.version import Version

HERE = Path(__file__).parent
EMPTY = {"offers": {}, "demands": {}}


def surfaces(folder: Path = HERE) -> dict[str, dict]:
    """Return the whole interface of each release, oldest first."""
    paths = {path.stem.removeprefix("surface-"): path for path in folder.glob("surface-*.json")}
    found, surface = {}, EMPTY
    for version in sorted(paths, key=Version):
        found[version] = surface = _apply(surface, json.loads(paths[version].read_text(encoding="utf-8")))
    return found


def record(version: str, surface: dict, folder: Path = HERE) -> None:
    """Write the file of the newest release, replacing it if it exists."""
    earlier = surfaces(folder)
    earlier.pop(version, None)
    if any(Version(other) >= Version(version) for other in earlier):
        sys.exit(f"Recording {version} would change the releases after it. Name the newest version.")
    old = [EMPTY, *earlier.values()][-1]
    demands = dict.fromkeys(old["demands"]) | surface["demands"]
    difference = {
        "added": _without(surface["offers"], old["offers"]),
        "removed": _without(old["offers"], surface["offers"]),
        "demands": {name: required for name, required in demands.items() if required != old["demands"].get(name)},
    }
    text = json.dumps(difference, indent=1, ensure_ascii=False)
    (folder / f"surface-{version}.json").write_text(f"{text}\n", encoding="utf-8")


def _apply(old: dict, difference: dict) -> dict:
    offers = _without(old["offers"], difference["removed"])
    for section, lines in difference["added"].items():
        offers[section] = sorted([*offers.get(section, ()), *lines])
    demands = old["demands"] | difference["demands"]
    return {"offers": offers, "demands": {name: required for name, required in demands.items() if required is not None}}


def _without(offers: dict, others: dict) -> dict:
    remaining = {section: sorted(set(lines) - set(others.get(section, ()))) for section, lines in offers.items()}
    return {section: lines for section, lines in remaining.items() if lines}


if __name__ == "__main__":
    record(sys.argv[1], json.load(sys.stdin))
