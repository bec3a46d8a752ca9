"""Format metric families, samples and labels in Prometheus' text format.

No library is used, because a node with thousands of partitions exports 100,000 samples. Here each sample costs one
formatted string, and the samples are generated incrementally.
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
"""The Prometheus metric type for counters whose names do not end in `_total`.

If they were declared as counters, some parsers would append that suffix.
"""
_ESCAPES: Final = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n"})


def family(name: str, kind: str, text: str) -> str:
    """Return the HELP and TYPE lines of a metric family."""
    return f"# HELP {name} {text}\n# TYPE {name} {kind}\n"


def single(name: str, kind: str, text: str, value: float) -> str:
    """Return a metric family with a single unlabelled sample."""
    return f"{family(name, kind, text)}{name} {value}\n"


def format_labels(**labels: object) -> str:
    """Format labels as `{name="value",...}`, with the values escaped."""
    return "{" + ",".join(f'{name}="{str(value).translate(_ESCAPES)}"' for name, value in labels.items()) + "}"


async def in_chunks(texts: Iterable[str], monotonic: Callable[[], float]) -> AsyncIterator[bytes]:
    """Join the strings into encoded chunks, and let other tasks run between the chunks.

    A chunk ends when the time spent generating it reaches the limit for which one task may block the event loop.
    """
    pending: list[str] = []
    time_slice = TimeSlice(monotonic)
    for number, text in enumerate(texts):
        pending.append(text)
        if (not text or number % budgets.METRICS_LINES == 0) and time_slice.is_over:
            yield "".join(pending).encode(errors="replace")
            pending = []
            await time_slice.yield_to_loop()
    yield "".join(pending).encode(errors="replace")
