"""The limits on the work of building one example, because a small schema can describe an enormous value."""

from __future__ import annotations

from typing import Final

MAX_STEPS: Final = 2_000
MAX_DEPTH: Final = 40
MAX_CHARS: Final = 32_000
TEXT: Final = "example"


class TooLarge(ValueError):
    """The example exceeds a limit."""


class NoValue(ValueError):
    """A part of the schema has no example, for example because it contains itself. An optional part is left out."""


class Steps:
    """A counter of the parts that were built for one example."""

    def __init__(self) -> None:
        self._count = 0

    def take(self, depth: int) -> None:
        """Count one part at a nesting depth. Raises `TooLarge`."""
        self._count += 1
        if self._count > MAX_STEPS or depth > MAX_DEPTH:
            raise TooLarge
