"""Yielding to the event loop and using threads go through `blumfeld.concurrency`."""

from __future__ import annotations

from pathlib import Path

import pytest

_PACKAGE = Path(__file__).parents[2] / "blumfeld"


@pytest.mark.parametrize("call", ["asyncio.sleep(0)", ".run_in_executor("])
def test_only_the_concurrency_package_calls(call: str) -> None:
    callers = {path.relative_to(_PACKAGE).parts[0] for path in _PACKAGE.rglob("*.py") if call in path.read_text()}
    assert callers - {"env"} == {"concurrency"}  # env is a lower layer and cannot import concurrency


@pytest.mark.parametrize(
    ("call", "replacement"), [("asyncio.shield(", "env/shielding.py"), ("transport.writelines(", "env/net.py")]
)
def test_calls_that_differ_between_python_versions_are_replaced(call: str, replacement: str) -> None:
    callers = {path.relative_to(_PACKAGE).as_posix() for path in _PACKAGE.rglob("*.py") if call in path.read_text()}
    assert callers <= {replacement}
