"""The SASL users of `up --user`.

SCRAM users are written to the bootstrap metadata of a new cluster, and can be changed later with `kafka-configs`. PLAIN
users are stored in the node properties. The users are also saved in the private security directory.
"""

from __future__ import annotations

import json
from base64 import b64encode
from secrets import token_bytes
from typing import TYPE_CHECKING, Final

from blumfeld.config.properties import escape
from blumfeld.env.printable import warn
from blumfeld.launch.text_files import read_text_file
from blumfeld.node.cluster_security import NODES
from blumfeld.node.errors import StartError
from blumfeld.node.private_files import write_privately
from blumfeld.security.sasl.jaas import format_login_module
from blumfeld.security.sasl.plain import MODULE_CLASS, USER_PREFIX
from blumfeld.security.sasl.scram import MIN_ITERATIONS, SCRAM_MECHANISMS
from blumfeld.security.sasl.scram import MODULE_CLASS as SCRAM_CLASS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from blumfeld.node.cluster_security import ClusterSecurity

FILE: Final = "users.json"
DEFAULT_MECHANISM: Final = "SCRAM-SHA-512"
PLAIN: Final = "PLAIN"
MECHANISMS: Final = (*SCRAM_MECHANISMS, PLAIN)
SALT_BYTES: Final = 18
_CHANGE_HINT: Final = "Change the users with `blumfeld users` or `kafka-configs --entity-type users`"


def read_users(given: Iterable[str], get_password: Callable[[str], str]) -> dict[str, str]:
    """Parse `--user` values into passwords by user name. Raises StartError and OSError.

    A value is `NAME:PASSWORD`, `NAME` (`get_password` supplies the password), or `@FILE` with one such value per line.
    A password in a file that begins or ends with a space causes a warning.
    """
    users = {}
    for text in given:
        for location, line in _lines_of(text[1:]) if text.startswith("@") else [("", text)]:
            name, colon, password = line.partition(":")
            users[name] = password if colon else get_password(name)
            if not name or not users[name]:
                raise StartError(f"--user must be NAME:PASSWORD, and neither part may be empty{location}")
            if location and password != password.strip():
                warn(
                    f"--user: the password of {name} begins or ends with a space{location}. Clients must send that "
                    "space too. Remove it unless it belongs to the password."
                )
    return users


def _lines_of(path: str) -> list[tuple[str, str]]:
    """Return the (location, line) pairs of a users file, skipping blank lines and `#` comments.

    The location is for error messages. Raises StartError if the file has no users, because the broker would then start
    without authentication.
    """
    lines = [
        (f" (@FILE: {path}, line {number})", line.lstrip())
        for number, line in enumerate(read_text_file(path).split("\n"), 1)
        if line.strip() and not line.lstrip().startswith("#")
    ]
    if not lines:
        raise StartError(
            f"--user @{path}: the file contains no users. Add a NAME:PASSWORD line, or omit --user to start"
            " without authentication"
        )
    for location, line in lines:
        if not line.partition(":")[0].isprintable():
            raise StartError(f"--user: a user name contains control characters{location}. Save the file as UTF-8 text")
    return lines


def with_seed_users(
    security: ClusterSecurity,
    users: Mapping[str, str],
    seeded: Mapping[str, str],
    *,
    is_new: bool,
    confirms_passwords: bool = False,
) -> dict[str, str]:
    """Return `users` followed by a seed's users. A password in `users` takes precedence.

    An existing SCRAM user who was created with the seed's password keeps it, with a warning. With `confirms_passwords`,
    a login decides that later. A password in the seed that is out of date also causes only a warning.
    """
    saved = {} if is_new else json.loads(security.read_saved(FILE) or "{}")
    existing = saved["users"] if saved.get("mechanism") in SCRAM_MECHANISMS else {}
    can_confirm = confirms_passwords and NODES in existing  # otherwise the registry would use a wrong password
    merged = dict(users)
    for name, password in seeded.items():
        if merged.setdefault(name, password) == password:
            if can_confirm:
                security.password_warnings[name] = (
                    f"The seed has a password for {name} that the cluster refuses, so the saved one is kept. "
                    f"Correct the seed, or change the password with `blumfeld users set {name}`."
                )
            elif NODES in existing and existing.get(name, password) != password:
                merged[name] = existing[name]
                warn(
                    f"The seed has a password for {name} that differs from the saved one, which is kept. Correct the "
                    f"seed, or save a changed password with `blumfeld up --data DIR --user {name}:PASSWORD`."
                )
        elif existing.get(name) == password:
            warning = (
                f"--user {name} has no effect, because this user was created with the seed's password. "
                f"Change the password with `blumfeld users set {name}`."
            )
            if can_confirm:
                security.password_warnings[name] = warning
            else:
                merged[name] = password
                warn(warning)
    return merged


def enable_users(
    security: ClusterSecurity,
    users: Mapping[str, str],
    mechanism: str | None = None,
    *,
    is_new: bool = True,
    confirms_passwords: bool = False,
) -> None:
    """Enable SASL for `users` and the users of earlier starts. `is_new` is true if the cluster has no metadata yet.

    With `confirms_passwords`, a saved SCRAM user may have another password. The caller must then call
    `changed_passwords.confirm` when the brokers serve, and until then all files keep the saved passwords.

    Raises StartError if that would change the SCRAM users of an existing cluster.
    """
    text = security.read_saved(FILE)
    saved = json.loads(text) if text else {"mechanism": None, "users": {}}
    mechanism = mechanism or saved["mechanism"] or DEFAULT_MECHANISM
    known: dict[str, str] = {**saved["users"], **users}
    if mechanism in SCRAM_MECHANISMS:
        if confirms_passwords and not is_new and known != saved["users"] and known.keys() == saved["users"].keys():
            security.unconfirmed_users = dict(users)
            users = known = saved["users"]
        is_known = (mechanism, known) == (saved["mechanism"], saved["users"])
        if not is_new and not is_known:
            existing = f" (with the users {', '.join(saved['users'])})" if saved["users"] else ""
            raise StartError(
                f"--user creates SCRAM users only in a new cluster, and this cluster already exists{existing}. "
                f"{_CHANGE_HINT}. Alternatively, choose another --data or use --sasl plain"
            )
        security.nodes["blumfeld.create.users"] = "\n".join(
            _scram_user(mechanism, name, password, token_bytes(SALT_BYTES)) for name, password in known.items()
        )
    else:
        options = [(USER_PREFIX + name, password) for name, password in known.items()]
        security.nodes["listener.name.clients.plain.sasl.jaas.config"] = format_login_module(MODULE_CLASS, options)
    security.files[FILE] = json.dumps({"mechanism": mechanism, "users": known})
    security.mechanisms.append(mechanism)
    _configure_clients(security, mechanism, *next(iter((users or known).items())))


def saved_passwords(security: ClusterSecurity) -> dict[str, str]:
    """Return the passwords that `enable_users` has kept, by user name."""
    return dict(json.loads(security.files[FILE])["users"])


def accept_passwords(security: ClusterSecurity) -> None:
    """Replace the saved passwords and the clients' settings with those of the unconfirmed users. Raises OSError."""
    users, security.unconfirmed_users = security.unconfirmed_users, {}
    mechanism = security.mechanisms[0]
    security.files[FILE] = json.dumps({"mechanism": mechanism, "users": saved_passwords(security) | users})
    write_privately(security.path(FILE), security.files[FILE])
    _configure_clients(security, mechanism, *next(iter(users.items())))


def _scram_user(mechanism: str, name: str, password: str, salt: bytes) -> str:
    """Format a user in `--add-scram` syntax, with the salted password instead of the password."""
    if not name.isascii() or any(mark in name for mark in ',]"'):
        raise StartError(
            f'--user {name}: SCRAM user names must be ASCII and must not contain `,`, `]` or `"`. Use '
            "--sasl plain for other names"
        )
    salted = SCRAM_MECHANISMS[mechanism].salted(password, salt, MIN_ITERATIONS)
    secret = f"salt={b64encode(salt).decode()},saltedpassword={b64encode(salted).decode()}"
    return f"{mechanism}=[name={name},{secret},iterations={MIN_ITERATIONS}]"


def jaas_config(mechanism: str, name: str, password: str) -> str:
    """Return the `sasl.jaas.config` value for a client with these credentials."""
    return format_login_module(
        MODULE_CLASS if mechanism == PLAIN else SCRAM_CLASS, [("username", name), ("password", password)]
    )


def _configure_clients(security: ClusterSecurity, mechanism: str, name: str, password: str) -> None:
    security.java["sasl.jaas.config"] = escape(jaas_config(mechanism, name, password))
    security.librdkafka |= {"sasl.username": name, "sasl.password": password}
    security.python |= {"sasl_plain_username": repr(name), "sasl_plain_password": repr(password)}
