"""Divides the tests into three tiers. Each test belongs to exactly one, and `--tier` selects it.

- `interop`: tests marked `java` or `interop`, and tests that use the browser.
- `system`: other tests marked `slow`, unless they are marked `readme`.
- `quick`: all other tests.

Outside the `interop` tier, the programs of other languages are replaced with ones that fail. A test that lacks its
marker therefore fails on every machine, instead of downloading packages on some and being skipped on others.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

TIERS = ("quick", "system", "interop")
INTEROP_PROGRAMS = ("java", "javac", "keytool", "mvn", "go", "node", "npm", "chromium")
FAILING_PROGRAM = """\
#!/bin/sh
echo "This test runs ${0##*/}, so it needs the marker java or interop (see tests/plugins/tiers.py)." >&2
exit 1
"""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=TIERS, help="Run only the tests of this tier")
    parser.addoption("--full", action="store_true", help="Also run the tests marked 'full', and draw new seeds")


def tier_of(item: pytest.Item) -> str:
    markers = {marker.name for marker in item.iter_markers()}
    if markers & {"java", "interop"} or "chromium" in getattr(item, "fixturenames", ()):
        return "interop"
    return "system" if "slow" in markers and "readme" not in markers else "quick"


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the tests of other tiers, and the tests marked `full` unless `--full` is given."""
    tier, is_full = config.getoption("--tier"), config.getoption("--full")
    selected, deselected = [], []
    for item in items:
        is_selected = tier in (None, tier_of(item)) and (is_full or not item.get_closest_marker("full"))
        (selected if is_selected else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected


@pytest.fixture(scope="session", autouse=True)
def _only_python(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        if pytestconfig.getoption("--tier") in ("quick", "system"):
            directory = tmp_path_factory.mktemp("failing-programs")
            for name in INTEROP_PROGRAMS:
                (directory / name).write_text(FAILING_PROGRAM)
                (directory / name).chmod(0o755)
            patch.setenv("PATH", str(directory), prepend=os.pathsep)
        yield
