"""Print the gaps of a report to standard error."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from blumfeld.client.admin.nodes import lacks_controller

if TYPE_CHECKING:
    from blumfeld.client.admin.gaps import Gaps
    from blumfeld.client.cluster import ClusterClient

UNKNOWN = "unknown"
NO_CONTROLLER = (
    "No active controller responds, so the cluster neither fences a dead broker nor elects leaders. Start the stopped "
    "nodes until a majority of the controllers is running."
)


async def print_gaps(gaps: Gaps) -> int:
    """Name each gap, and return the exit code. It is 1 if a lookup has failed."""
    if sys.stdout is not None:
        sys.stdout.flush()
    if sys.stderr is None:  # after `2>&-`, `print` would write into the report
        return int(gaps.has_failed)
    for line in gaps.lines():
        print(f"{'Error' if gaps.has_failed else 'Warning'}: {line}", file=sys.stderr)
    if gaps.has_failed and gaps.silent_brokers:
        print(await unreachable_advice(gaps.cluster), file=sys.stderr)
    return int(gaps.has_failed)


async def unreachable_advice(cluster: ClusterClient) -> str:
    """Return the fix for a broker that the cluster lists, but that does not accept connections."""
    if await lacks_controller(cluster):
        return NO_CONTROLLER
    return "If the broker is running, set its advertised.listeners to an address that is reachable from here."
