"""List, set and delete SCRAM credentials (KIP-554). Passwords are salted locally and never sent."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.errors import ClientError, NodeConnectionError, check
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


async def change_password(cluster: ClusterClient, name: str, password: str, chosen: Sequence[str] = ()) -> list[str]:
    """Set a user's password for the `chosen` mechanisms, keeping the iteration counts, and return any warnings.

    By default, replace all of the user's credentials, and make sure that one is for a mechanism that the brokers have
    enabled. Raise ValueError if an argument is invalid.
    """
    existing = next((user.mechanisms for user in await list_users(cluster) if user.name == name), {})
    enabled = await _enabled_mechanisms(cluster)
    defaults = MECHANISMS if enabled is None else (enabled or MECHANISMS)[:1]
    mechanisms = dict.fromkeys(chosen or (*existing, *defaults))
    for mechanism in mechanisms:
        await set_password(cluster, name, password, mechanism, existing.get(mechanism, MIN_ITERATIONS))
    warnings = [
        f"The {mechanism} password of {name} is unchanged. To change it too, set the password without a mechanism."
        for mechanism in existing
        if mechanism not in mechanisms
    ]
    if enabled is not None and mechanisms.keys().isdisjoint(enabled):
        warnings.append(
            f"This password has no effect until a listener has {' or '.join(mechanisms)} in sasl.enabled.mechanisms. "
            "PLAIN passwords are set in the brokers' sasl.jaas.config."
        )
    return warnings


async def _enabled_mechanisms(cluster: ClusterClient) -> list[str] | None:
    """Return the SCRAM mechanisms of a broker's listeners, or None if the client cannot read that broker's configs."""
    brokers = (await cluster.retry(lambda: cluster.metadata([]))).brokers
    if not brokers:
        return None
    try:
        configs = await Configs(cluster).describe(ConfigResourceType.BROKER, str(brokers[0].node_id))
    except (ClientError, NodeConnectionError):  # changing a password needs neither that broker nor that permission
        return None
    values = [config.value for config in configs if config.name.endswith("sasl.enabled.mechanisms")]
    if not values or None in values:
        return None
    return [mechanism for mechanism in MECHANISMS if any(mechanism in str(value).upper() for value in values)]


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
