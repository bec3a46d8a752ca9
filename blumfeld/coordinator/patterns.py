"""Match regular expressions from clients in time that grows linearly with the text.

Python's own matcher can take exponential time (`(a+)+$`), which would block the event loop. If the `patterns` extra is
installed, this module uses RE2, as Apache Kafka does. RE2 is optional because it has no wheel for musl. Without it,
this module uses `automaton.py`, which supports all but rarely used syntax.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache


def matcher(pattern: str) -> Callable[[str], bool] | None:
    """Return a function that tests whether a whole string matches `pattern`.

    Return None if the pattern cannot be used.
    """
    compiled = _compile(pattern)
    return None if isinstance(compiled, str) else compiled


def error_message(pattern: str) -> str:
    """Return the error message that a client gets if its regular expression is invalid or unsupported."""
    return f"{pattern:.200} {_compile(pattern)}"


def _compile(pattern: str) -> Callable[[str], bool] | str:
    try:
        import re2  # google-re2 takes 8 ms to import
    except ImportError:
        return _compile_without_re2(pattern)
    options = re2.Options()
    options.log_errors = False
    try:
        compiled = re2.compile(pattern, options)
    except re2.error:
        return "is not a valid RE2 regular expression"
    return lambda text: compiled.fullmatch(text) is not None


@lru_cache(16)
def _compile_without_re2(pattern: str) -> Callable[[str], bool] | str:
    from blumfeld.coordinator.automaton import Automaton, Unsupported

    try:
        return Automaton(pattern).matches
    except Unsupported as error:
        return f"cannot be used: {error}. For full RE2 syntax support, install google-re2 in the broker's environment"
