"""All that guards a cluster, put together: what is asked for now, and what an earlier start has left in its data.

`blumfeld up` and the clusters of tests come here. Each part (`users`, `issuer`, `certificates`, `permissions`) is
imported when it is wanted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from blumfeld.launch.security.certificates import Fault
    from blumfeld.launch.security.cluster_security import Guard
    from blumfeld.launch.security.token_issuer import Issuer
    from blumfeld.launch.seed.seed_file import Seed


def put_up(
    guard: Guard,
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
) -> Issuer | None:
    """Add to a guard what the cluster in `data` is to have. Raises StartError, OSError, and BadParameter for an ACL.

    Args:
        guard: the one beside these data.
        data: the cluster's directory; None: it is in memory.
        users: passwords by name.
        mechanism: how they log in, if that is said.
        oauth: clients are to have bearer tokens.
        client: whom those of clients' files name.
        tls: clients are to speak TLS.
        fault: what is wrong with the certificate on purpose.
        advertised: listeners with other names of this host; asked where there is TLS.
        acls: rules as `blumfeld acls add` takes them. They count where clients log in.
        seed: its users are let in, too, and the one that may put everything there.

    Returns the issuer of tokens, if there is one, for as long as the cluster is to run.
    """
    from blumfeld.launch.plan import holds_data
    from blumfeld.launch.security import initial_acls

    is_new = data is None or not holds_data(data)
    issuer = None
    if users or (seed and seed.users) or guard.kept("users.json"):
        from blumfeld.launch.security.users import admit

        named = dict(users) if seed is None else seed.users_with(guard, dict(users), is_new=is_new)
        admit(guard, named, mechanism, is_new=is_new)
    if oauth or guard.kept("issuer-key.pem"):
        from blumfeld.launch.security.token_issuer import Issuer

        issuer = Issuer(guard, client)
    if tls or guard.kept("ca-key.pem"):
        from blumfeld.launch.security.certificates import encrypt

        encrypt(guard, advertised(), fault)
    if guard.mechanisms and (acls or guard.kept(initial_acls.FILE) is not None):
        from blumfeld.launch.security.acl_options import rules_of

        initial_acls.permit(guard, dict.fromkeys(rule for text in acls for rule in rules_of(text)), is_new=is_new)
    return issuer
