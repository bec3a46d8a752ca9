"""Options for quota sampling windows."""

from __future__ import annotations

from blumfeld.config.values import Between, Option, Type


def _windows(prefix: str, quota_kind: str) -> tuple[Option, Option]:
    return (
        Option(
            f"{prefix}quota.window.num", Type.INT, 11, f"The number of samples retained for {quota_kind}.", Between(1)
        ),
        Option(
            f"{prefix}quota.window.size.seconds",
            Type.INT,
            1,
            f"The duration of each sample for {quota_kind}.",
            Between(1),
        ),
    )


OPTIONS = (
    *_windows("", "client quotas"),
    *_windows("controller.", "controller mutation quotas"),
    *_windows("replication.", "replication quotas"),
    *_windows("alter.log.dirs.replication.", "quotas for moves between log directories"),
)
