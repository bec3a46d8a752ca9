"""Resolves the launch settings from arguments and variables."""

from __future__ import annotations

from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import Resolved, resolve


def found(environment: dict[str, str] | None = None, *, node_id: int | None = None, **request: object) -> Resolved:
    return resolve(StartOptions(**request), environment or {}, node_id=node_id, dry=True)  # type: ignore[arg-type]
