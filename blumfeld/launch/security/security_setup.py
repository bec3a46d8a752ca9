"""Assembly of a cluster's security settings.

The current options are combined with those saved by an earlier start. Both `blumfeld up` and the test clusters use this
module. The modules for users, tokens and certificates are imported only when they are needed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from blumfeld.launch.security.certificates import Fault
    from blumfeld.launch.security.token_issuer import Issuer
    from blumfeld.launch.seed.seed_file import Seed
    from blumfeld.node.cluster_security import ClusterSecurity


def set_up_security(
    security: ClusterSecurity,
    data: str | None,
    *,
    users: Mapping[str, str],
    mechanism: str | None = None,
    oauth: bool = False,
    client: str = "alice",
    tls: bool = False,
    fault: Fault | None = None,
    advertised: Callable[[], Iterable[str]] = tuple,
    acls: Sequence[str] = (),
    seed: Seed | None = None,
    needs_superuser: bool = False,
    confirms_passwords: bool = False,
) -> Issuer | None:
    """Enable the requested and the previously saved security features in a cluster's security settings.

    Args:
        security: The security settings of the cluster in `data`.
        data: The cluster's data directory, or None if its data is in memory.
        users: Passwords by user name.
        mechanism: The SASL mechanism for `users`, or None for the saved or default one.
        oauth: Whether clients authenticate with bearer tokens.
        client: The OAuth client ID in the client configuration files.
        tls: Whether clients use TLS.
        fault: A deliberate defect in the server certificate.
        advertised: Returns the advertised listeners, whose hosts are added to the certificate. Called only with TLS.
        acls: Rules in the syntax of `blumfeld acls add`. They apply only if authentication is enabled.
        seed: A parsed seed file. Its users are added, together with a superuser that loads its content.
        needs_superuser: Whether to create a superuser in a new cluster even if there is no seed. The schema registry
            connects as that user.
        confirms_passwords: Whether the caller checks changed SCRAM passwords with a login. Otherwise they are refused.

    Returns the token issuer, if any, which the caller must keep running with the cluster. Raises StartError, OSError,
    and BadParameter for an invalid ACL.
    """
    from blumfeld.launch.security import initial_acls
    from blumfeld.node.cluster_security import NODES, NODES_SECRET
    from blumfeld.node.plan import holds_data

    is_new = data is None or not holds_data(data)
    issuer = None
    if users or (seed and seed.users) or security.read_saved("users.json"):
        from blumfeld.launch.security.users import enable_users, with_seed_users

        named = with_seed_users(
            security, users, seed.users if seed else {}, is_new=is_new, confirms_passwords=confirms_passwords
        )
        if is_new and (needs_superuser or seed is not None):
            named[NODES] = security.files[NODES_SECRET]
        enable_users(security, named, mechanism, is_new=is_new, confirms_passwords=confirms_passwords)
    if oauth or security.read_saved("issuer-key.pem"):
        from blumfeld.launch.security.token_issuer import Issuer

        issuer = Issuer(security, client)
    if tls or security.read_saved("ca-key.pem"):
        from blumfeld.launch.security.certificates import enable_tls

        enable_tls(security, advertised(), fault)
    if security.mechanisms and (acls or security.read_saved(initial_acls.FILE) is not None):
        from blumfeld.launch.security.acl_options import parse_rules

        initial_acls.enable_acls(
            security, dict.fromkeys(rule for text in acls for rule in parse_rules(text)), is_new=is_new
        )
    return issuer
