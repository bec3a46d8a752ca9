"""Measures the cost of code in function calls, which unlike time does not depend on machine load."""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import FrameType


def count_calls(work: Callable[..., object], *arguments: object) -> int:
    """Return the number of Python and C function calls that `work(*arguments)` makes."""
    calls = 0

    def count(frame: FrameType, event: str, argument: object) -> None:
        nonlocal calls
        calls += event in ("call", "c_call")

    previous = sys.getprofile()
    sys.setprofile(count)
    try:
        work(*arguments)
    finally:
        sys.setprofile(previous)
    return calls
