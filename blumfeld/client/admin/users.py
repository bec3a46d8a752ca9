"""List, set and delete SCRAM credentials (KIP-554). Passwords are salted locally and never sent."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.errors import check
from blumfeld.protocol.messages.alter_user_scram_credentials import AlterUserScramCredentialsRequest
from blumfeld.protocol.messages.describe_user_scram_credentials import DescribeUserScramCredentialsRequest
from blumfeld.security.sasl.scram import MIN_ITERATIONS, SCRAM_MECHANISMS

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

MECHANISMS: Final = tuple(sorted(SCRAM_MECHANISMS, reverse=True))
"""The SCRAM mechanism names, with the default first."""
_NAMES: Final = {kind.number: name for name, kind in SCRAM_MECHANISMS.items()}
_SALT_BYTES: Final = 18

_Deletion = AlterUserScramCredentialsRequest.Deletion
_Upsertion = AlterUserScramCredentialsRequest.Upsertion


class User(NamedTuple):
    """A user with SCRAM credentials."""

    name: str
    mechanisms: Mapping[str, int]
    """The iteration count of each mechanism for which the user has a credential."""


async def list_users(cluster: ClusterClient) -> list[User]:
    """Return all SCRAM users, sorted by name."""

    async def attempt() -> list[User]:
        response = await cluster.any_broker(DescribeUserScramCredentialsRequest(users=None))
        check(response.error_code, "users", response.error_message)
        return sorted(
            User(
                result.user, {_NAMES.get(i.mechanism, str(i.mechanism)): i.iterations for i in result.credential_infos}
            )
            for result in response.results
        )

    return await cluster.retry(attempt)


async def set_password(
    cluster: ClusterClient,
    name: str,
    password: str,
    mechanism: str = MECHANISMS[0],
    iterations: int = MIN_ITERATIONS,
) -> None:
    """Set a user's password, creating the user if necessary. Raise ValueError if an argument is invalid."""
    if not name or not name.isascii() or not name.isprintable():
        raise ValueError("a SCRAM user name must be non-empty printable ASCII")
    if not password:
        raise ValueError(f"the password of user {name} must not be empty")
    if mechanism not in SCRAM_MECHANISMS:
        raise ValueError(f"unknown mechanism {mechanism}: expected one of {', '.join(MECHANISMS)}")
    salt = cluster.env.entropy.token(_SALT_BYTES)
    change = _Upsertion(
        name=name,
        mechanism=SCRAM_MECHANISMS[mechanism].number,
        iterations=iterations,
        salt=salt,
        salted_password=SCRAM_MECHANISMS[mechanism].salted(password, salt, iterations),
    )
    await _alter(cluster, AlterUserScramCredentialsRequest(deletions=[], upsertions=[change]))


async def remove_user(cluster: ClusterClient, name: str, mechanisms: Iterable[str]) -> None:
    """Delete a user's SCRAM credentials for the given mechanisms.

    Each mechanism needs its own request, because a request may name a user only once.
    """
    for mechanism in mechanisms:
        deletion = _Deletion(name=name, mechanism=SCRAM_MECHANISMS[mechanism].number)
        await _alter(cluster, AlterUserScramCredentialsRequest(deletions=[deletion], upsertions=[]))


async def _alter(cluster: ClusterClient, request: AlterUserScramCredentialsRequest) -> None:
    async def attempt() -> None:
        for result in (await cluster.any_broker(request)).results:
            check(result.error_code, f"user {result.user}", result.error_message)

    await cluster.retry(attempt)
