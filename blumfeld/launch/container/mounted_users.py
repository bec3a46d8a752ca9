"""Translation of the SASL variables and defaults of Bitnami's image into broker properties.

The variables name the users of clients, brokers and controllers. They become the login modules of each SASL listener,
and the SCRAM users of a new cluster. Explicit properties take precedence.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from blumfeld.config.kafka_config import Layer
from blumfeld.config.values import HIDDEN, ConfigError, split_list
from blumfeld.config.variables import OLD_USERS, USERS
from blumfeld.launch.container.mounted import bitnami_file
from blumfeld.security.sasl.jaas import format_login_module
from blumfeld.security.sasl.plain import MODULE, MODULE_CLASS, USER_PREFIX
from blumfeld.security.sasl.scram import MODULE_CLASS as SCRAM_CLASS

ENABLED: Final = "sasl.enabled.mechanisms"
_SCRAM: Final = "SCRAM-SHA-256,SCRAM-SHA-512"
_ORIGIN: Final = "users in KAFKA_CLIENT_USERS, KAFKA_INTER_BROKER_USER, KAFKA_CONTROLLER_USER"
_DEFAULTS: Final = "default for KAFKA_CFG_ variables"

_Properties = Mapping[str, str | list[str]]


def bitnami_users_layer(
    environment: Mapping[str, str], given: _Properties, listeners: Sequence[str], jaas: Layer | None
) -> Layer:
    """Return the broker properties that correspond to the SASL user variables of Bitnami's image.

    Args:
        environment: The variables, with those ending in `_FILE` already read.
        given: The explicit properties of all sources.
        listeners: The names of the listeners that use SASL.
        jaas: The properties of the JAAS file, if there is one.

    Raises:
        ConfigError: There are more client passwords than users.
    """
    has_plain_file = jaas is not None and MODULE in str(jaas.properties)
    users, passwords = _clients(environment, has_plain_file=has_plain_file)
    warnings = _check_passwords(users, passwords) if listeners else ()
    clients = dict(zip(users, passwords, strict=False))
    broker = _account(environment, "KAFKA_INTER_BROKER", "user")
    controller = _account(environment, "KAFKA_CONTROLLER", "controller_user")
    has_users = any(environment.get(name) for name in (*USERS, *OLD_USERS))
    # A JAAS file at Bitnami's path replaces the login modules that the variables would give.
    mounted = bitnami_file("kafka_jaas.conf", environment)
    is_replaced = bool(jaas and jaas.properties and mounted and jaas.origin.startswith(mounted))
    has_plain = jaas is None or (has_users and not is_replaced) or has_plain_file
    mechanisms = split_list(str(given.get(ENABLED, f"PLAIN,{_SCRAM}" if has_plain else _SCRAM)))
    controller_mechanisms = split_list(str(given.get("sasl.mechanism.controller.protocol", "")))
    properties: dict[str, str | list[str]] = {ENABLED: ",".join(mechanisms)}
    inter_broker_listener = str(given.get("inter.broker.listener.name", "")).upper()
    controllers = split_list(str(given.get("controller.listener.names", "CONTROLLER")).upper())
    for listener in listeners:
        prefix = f"listener.name.{listener.lower()}."
        enabled, own, known = (
            mechanisms,
            broker if listener == inter_broker_listener or not inter_broker_listener else {},
            clients,
        )
        if listener in controllers:
            enabled, own, known = controller_mechanisms or mechanisms, controller, {}
            if controller_mechanisms:
                properties[prefix + ENABLED] = ",".join(controller_mechanisms)
        for mechanism in () if is_replaced else split_list(str(given.get(prefix + ENABLED, ""))) or enabled:
            if module := _login_module(mechanism, own, known):
                properties[f"{prefix}{mechanism.lower()}.sasl.jaas.config"] = module
    lines = [
        f"{mechanism}=[name={name},password={password}]"
        for mechanism in dict.fromkeys((*mechanisms, *controller_mechanisms))
        if mechanism.startswith("SCRAM-")
        for name, password in {
            **(controller if mechanism in controller_mechanisms else {}),
            **clients,
            **broker,
        }.items()
    ]
    if lines:
        properties["blumfeld.create.users"] = "\n".join(lines)
    return Layer(_ORIGIN if has_users else _DEFAULTS, properties, warnings=warnings)


def _clients(environment: Mapping[str, str], *, has_plain_file: bool) -> tuple[list[str], list[str]]:
    """Return the client user names and passwords from the environment variables of Bitnami's image.

    If `KAFKA_CLIENT_USERS` is unset, the name comes from the legacy `KAFKA_BROKER_USER` or defaults to `user`. These
    fallbacks do not apply if a JAAS file defines PLAIN users (`has_plain_file`).
    """
    users, passwords = environment.get("KAFKA_CLIENT_USERS", ""), environment.get("KAFKA_CLIENT_PASSWORDS", "")
    if has_plain_file and not users:
        return [], []
    passwords = passwords or environment.get("KAFKA_BROKER_PASSWORD", "")
    users = users or environment.get("KAFKA_BROKER_USER") or ("user" if passwords else "")
    return _listed(users), _listed(passwords)


def _check_passwords(users: Sequence[str], passwords: Sequence[str]) -> tuple[str, ...]:
    """Return a warning for each user that has no password.

    Raises ConfigError if there are more passwords than users, because that suggests that one password contains a list
    separator, such as a comma, and was split.
    """
    if len(passwords) > len(users):
        reason = (
            f"KAFKA_CLIENT_USERS lists {len(users)} users, but the number of passwords is "
            f"{len(passwords)}. Give one password for each user, separated by commas, semicolons or spaces"
        )
        raise ConfigError("KAFKA_CLIENT_PASSWORDS", HIDDEN, "environment", reason=reason)
    return tuple(
        f"The user {user} is not created: KAFKA_CLIENT_PASSWORDS has no password for it, and there is no default "
        "password. Add a password to KAFKA_CLIENT_PASSWORDS"
        for user in users[len(passwords) :]
    )


def _account(environment: Mapping[str, str], prefix: str, default_user: str) -> dict[str, str]:
    """Read the inter-broker or controller credentials from the variables that start with `prefix`.

    Return `{user: password}`, or an empty dict if no password is set.
    """
    password = environment.get(f"{prefix}_PASSWORD")
    return {environment.get(f"{prefix}_USER") or default_user: password} if password else {}


def _login_module(mechanism: str, own: Mapping[str, str], others: Mapping[str, str]) -> str | None:
    options = [option for user, password in own.items() for option in (("username", user), ("password", password))]
    if mechanism == "PLAIN":
        options += [(USER_PREFIX + user, password) for user, password in {**others, **own}.items()]
    elif not mechanism.startswith("SCRAM-"):
        return None
    return format_login_module(MODULE_CLASS if mechanism == "PLAIN" else SCRAM_CLASS, options) if options else None


def _listed(text: str) -> list[str]:
    return text.replace(",", " ").replace(";", " ").split()
