"""The start of a cluster in which the SCRAM password of an `up --user` user has changed, as with `users set`.

Invariant: a password replaces the saved one only after a broker has accepted it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import ClientError, LoginFailed, NodeConnectionError
from blumfeld.env.environment import Env
from blumfeld.env.printable import quote, warn
from blumfeld.launch.security.users import accept_passwords, jaas_config, saved_passwords
from blumfeld.launch.seed.seed_file import superuser_properties
from blumfeld.node.cluster_security import NODES, ClusterSecurity
from blumfeld.node.errors import StartError
from blumfeld.security.client_security import client_security_from_properties
from blumfeld.security.sasl.scram import SCRAM_MECHANISMS

TIMEOUT_S: Final = 10.0


async def confirm(security: ClusterSecurity, bootstrap_servers: str) -> None:
    """Log in with each password that differs from the saved one, and then save them. Raises StartError and OSError."""
    saved = saved_passwords(security)
    for name, password in security.unconfirmed_users.items():
        if password == saved[name] or await _is_accepted(security, bootstrap_servers, name, password):
            continue
        if name in security.password_warnings:
            security.unconfirmed_users[name] = saved[name]
            warn(security.password_warnings[name])
        else:
            raise StartError(
                f"The cluster refuses the given password of {name}, so the saved one is kept. --user creates SCRAM "
                f"users only in a new cluster. Give the current password with --user {quote(name)}:PASSWORD, and "
                "change it with `blumfeld users set` or `kafka-configs --entity-type users`"
            )
    accept_passwords(security)
    security.save_client_files(bootstrap_servers)


async def explain_failure(security: ClusterSecurity, bootstrap_servers: str) -> str | None:
    """Return the cause and the fix if the registry and the seed log in with a password that is out of date."""
    if not any(mechanism in SCRAM_MECHANISMS for mechanism in security.mechanisms):
        return None
    saved, name = saved_passwords(security), security.librdkafka["sasl.username"]
    with suppress(StartError):
        if NODES not in saved and not await _is_accepted(security, bootstrap_servers, name, saved[name]):
            return (
                f"The cluster refuses the saved password of {name}. If it was changed, give the new one with --user "
                f"{quote(name)}:PASSWORD"
            )
    return None


async def _is_accepted(security: ClusterSecurity, bootstrap_servers: str, name: str, password: str) -> bool:
    """Return whether a user can log in. Raises StartError if no broker gives an answer."""
    properties = superuser_properties(security)
    properties["sasl.jaas.config"] = jaas_config(security.mechanisms[0], name, password)
    env = Env.real()
    try:
        access = client_security_from_properties(properties, "--user", env)
        cluster = ClusterClient(env, bootstrap_servers, client_id="blumfeld-cli", timeout_s=TIMEOUT_S, access=access)
        try:
            await cluster.metadata([])
        finally:
            await cluster.close()
    except (ClientError, NodeConnectionError, ValueError) as error:
        if isinstance(error, LoginFailed) or isinstance(error.__cause__, LoginFailed):
            return False
        raise StartError(f"Cannot check the given password of {name}, so the saved one is kept: {error}") from error
    return True
