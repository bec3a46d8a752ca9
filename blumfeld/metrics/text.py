"""Prometheus' text format: families, samples, and the labels between braces.

Written here rather than by a library: a node with thousands of partitions has a hundred thousand samples, of which each
is one formatted string this way, and they are made a few at a time.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable
from typing import Final

from blumfeld.concurrency import budgets
from blumfeld.concurrency.time_slicing import TimeSlice

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
GAUGE: Final = "gauge"
COUNTER: Final = "counter"
UNTYPED: Final = "untyped"
"""Of a count whose name some readers would change, as a counter's has to end with `_total`."""
_ESCAPES: Final = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n"})


def family(name: str, kind: str, text: str) -> str:
    """What stands before the samples of a name."""
    return f"# HELP {name} {text}\n# TYPE {name} {kind}\n"


def single(name: str, kind: str, text: str, value: float) -> str:
    """A family with one sample, and no labels."""
    return f"{family(name, kind, text)}{name} {value}\n"


def labelled(**labels: object) -> str:
    """Labels as they stand behind a name."""
    return "{" + ",".join(f'{name}="{str(value).translate(_ESCAPES)}"' for name, value in labels.items()) + "}"


async def in_turns(texts: Iterable[str], monotonic: Callable[[], float]) -> AsyncIterator[bytes]:
    """The texts, as many together as are made in a turn; then others have theirs."""
    together: list[str] = []
    time_slice = TimeSlice(monotonic)
    for number, text in enumerate(texts):
        together.append(text)
        if (not text or number % budgets.METRICS_LINES == 0) and time_slice.is_over:
            yield "".join(together).encode(errors="replace")
            together = []
            await time_slice.yield_to_loop()
    yield "".join(together).encode(errors="replace")
