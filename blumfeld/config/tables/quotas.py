"""Options for quota sampling windows."""

from __future__ import annotations

from blumfeld.config.values import Between, Option, Type


def _windows(prefix: str, whose: str) -> tuple[Option, Option]:
    return (
        Option(f"{prefix}quota.window.num", Type.INT, 11, f"How many samples {whose} keep.", Between(1)),
        Option(
            f"{prefix}quota.window.size.seconds",
            Type.INT,
            1,
            f"How long one sample of {whose} lasts.",
            Between(1),
        ),
    )


OPTIONS = (
    *_windows("", "client quotas"),
    *_windows("controller.", "quotas for changes of topics"),
    *_windows("replication.", "replication quotas"),
    *_windows("alter.log.dirs.replication.", "quotas for moves between log directories"),
)
