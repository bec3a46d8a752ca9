"""Warn that a slow admin request may have changed more than its response reports."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.env.printable import warn

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

SLOW_S: Final = 1.0


def warn_if_slow(cluster: ClusterClient, began_s: float, effect: str) -> None:
    """Warn if there has been time for a controller election since `began_s`, after which a broker repeats a request."""
    if (elapsed_s := cluster.env.clock.monotonic() - began_s) > SLOW_S:
        warn(
            f"the request took {elapsed_s:.0f} s, so a broker may have repeated it after a controller election. Its "
            f"first attempt may have {effect}."
        )
