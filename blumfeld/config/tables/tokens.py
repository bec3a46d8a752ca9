"""Options for delegation tokens."""

from __future__ import annotations

from blumfeld.config.values import Between, Option, Type

OPTIONS = (
    Option(
        "delegation.token.secret.key",
        Type.PASSWORD,
        None,
        "The secret key for creating and verifying delegation tokens, which must be the same on all nodes. "
        "If it is not set, delegation tokens are disabled.",
    ),
    Option(
        "delegation.token.max.lifetime.ms",
        Type.LONG,
        604_800_000,
        "The maximum lifetime of a delegation token, after which it can no longer be renewed.",
        Between(1),
    ),
    Option(
        "delegation.token.expiry.time.ms",
        Type.LONG,
        86_400_000,
        "The time for which a delegation token is valid before it must be renewed.",
        Between(1),
    ),
    Option(
        "delegation.token.expiry.check.interval.ms",
        Type.LONG,
        3_600_000,
        "The interval at which expired delegation tokens are removed.",
        Between(1),
    ),
)
