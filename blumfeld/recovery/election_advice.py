"""Builds the unclean elections that `doctor` and `recover` suggest.

Invariant: they select no other partition, because an election would also cost records in a partition that is only
waiting for its broker.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable


def unclean_elections(affected: Iterable[tuple[str, int]], existing: Iterable[tuple[str, int]]) -> list[str]:
    """Return `elect-leaders` commands that together select exactly the `affected` of the `existing` partitions."""
    selected = sorted(affected)
    partly_affected = {topic for topic, _ in set(existing).difference(selected)}
    topics_by_option: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for topic, index in selected:
        option = f" --partition {index}" if topic in partly_affected or len(selected) == 1 else ""
        topics_by_option[option][topic] = None
    return [
        f"elect-leaders --unclean --topic {' --topic '.join(topics)}{option}"
        for option, topics in topics_by_option.items()
    ]
