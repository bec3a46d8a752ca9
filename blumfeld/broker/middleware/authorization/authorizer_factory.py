"""Create a node's authorizer from its configuration, with a rate-limited log of denials."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.network.rate_limited_log import RateLimitedLog
from blumfeld.config.authorization import authorization
from blumfeld.security.authorizer import Authorizer

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
    from blumfeld.env.clock import Clock


def make_authorizer(config: Config, clock: Clock) -> Authorizer:
    """Create the authorizer. It has no ACLs until they are loaded from the metadata."""
    settings = authorization(config)
    assert settings is not None, "no authorizer is configured"
    log = RateLimitedLog(clock)
    return Authorizer(
        settings.super_users,
        allow_if_no_acl=settings.allow_everyone,
        log_denial=lambda message: log.add("refused", "%s", message),
    )
