"""The authorizer of a node, as its configuration wants it, and with a log that refusals cannot flood."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.network.rate_limited_log import Complaints
from blumfeld.config.authorizing import authorization
from blumfeld.security.authorizer import Authorizer

if TYPE_CHECKING:
    from blumfeld.config.sources import Config
    from blumfeld.env.clock import Clock


def make_authorizer(config: Config, clock: Clock) -> Authorizer:
    """Without ACLs yet: the metadata have them."""
    wanted = authorization(config)
    assert wanted is not None, "there is no access control"
    complaints = Complaints(clock)
    return Authorizer(
        wanted.super_users, everybody=wanted.everybody, tell=lambda refusal: complaints.add("refused", "%s", refusal)
    )
