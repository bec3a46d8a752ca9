"""Find the quota that applies to a user and client ID.

As in Apache Kafka, the eight combinations of user, client ID and their defaults are searched from the most to the least
specific. Clients whose lookups return the same `QuotaKey` share one quota.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

USER: Final = "user"
CLIENT_ID: Final = "client-id"
IP: Final = "ip"

Entity = frozenset[tuple[str, str | None]]
"""A quota entity: a set of (type, name) pairs, in which the name None means the default."""
QuotaKey = tuple[str, str]
"""The (user, client ID) pair whose clients share one allowance. An empty string matches any value."""


class Limit(NamedTuple):
    """The quota that applies to a client.

    `rate` is the allowed rate. `quota_key` is a (user, client ID) pair, and clients with the same key share the quota.
    """

    quota_key: QuotaKey
    rate: float


class Limits:
    """The quotas of one type for all users and client IDs."""

    __slots__ = ("_rates",)

    def __init__(self, kind: str, quotas: Mapping[Entity, Mapping[str, float]]) -> None:
        self._rates = {entity: rates[kind] for entity, rates in quotas.items() if kind in rates}

    def __bool__(self) -> bool:
        return bool(self._rates)

    def find(self, user: str, client_id: str) -> Limit | None:
        """Return the quota for a user and client ID, or None.

        If the client ID is empty, only user quotas apply.
        """
        for entity, quota_key in _levels(user, client_id):
            rate = self._rates.get(entity)
            if rate is not None:
                return Limit(quota_key, rate)
        return None


def _levels(user: str, client_id: str) -> Iterable[tuple[Entity, QuotaKey]]:
    own_user, any_user = (USER, user), (USER, None)
    own_id, any_id = (CLIENT_ID, client_id), (CLIENT_ID, None)
    if client_id:
        yield frozenset((own_user, own_id)), (user, client_id)
        yield frozenset((own_user, any_id)), (user, client_id)
    yield frozenset((own_user,)), (user, "")
    if client_id:
        yield frozenset((any_user, own_id)), (user, client_id)
        yield frozenset((any_user, any_id)), (user, client_id)
    yield frozenset((any_user,)), (user, "")
    if client_id:
        yield frozenset((own_id,)), ("", client_id)
        yield frozenset((any_id,)), ("", client_id)
