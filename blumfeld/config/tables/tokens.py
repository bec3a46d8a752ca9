"""Options for delegation tokens."""

from __future__ import annotations

from blumfeld.config.values import Between, Option, Type

OPTIONS = (
    Option(
        "delegation.token.secret.key",
        Type.PASSWORD,
        None,
        "What delegation tokens are made with, the same on every node; without it there are none.",
    ),
    Option(
        "delegation.token.max.lifetime.ms",
        Type.LONG,
        604_800_000,
        "How long a delegation token can be renewed.",
        Between(1),
    ),
    Option(
        "delegation.token.expiry.time.ms",
        Type.LONG,
        86_400_000,
        "How long a delegation token is valid before it has to be renewed.",
        Between(1),
    ),
    Option(
        "delegation.token.expiry.check.interval.ms",
        Type.LONG,
        3_600_000,
        "How often delegation tokens that have expired are removed.",
        Between(1),
    ),
)
