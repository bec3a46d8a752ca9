"""Helpers that enumerate every declared message and version."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from types import ModuleType
from typing import NamedTuple

from blumfeld.protocol.keys import REMOVED_KEYS, ApiKey, request_class, response_class
from blumfeld.protocol.schema import Message
from tests.protocol.messages import quorum_state

PACKAGE = "blumfeld.protocol.messages"

OTHER_MODULES = (
    "header",
    "metadata_log",
    "offsets_log",
    "offset_commit_record",
    "transactions_log",
    "share_state_log",
    "control_records",
    "consumer_protocol",
    "default_principal",
)


class Versioned(NamedTuple):
    """One message in one version."""

    message: type[Message]
    version: int

    def __str__(self) -> str:
        return f"{self.message.__name__}-v{self.version}"

    @property
    def is_flexible(self) -> bool:
        return self.message.FLEXIBLE is not None and self.version >= self.message.FLEXIBLE


@cache
def api_messages() -> tuple[type[Message], ...]:
    """Return the request and response classes in API key order."""
    keys = [key for key in ApiKey if key not in REMOVED_KEYS]
    return tuple(find(key) for key in keys for find in (request_class, response_class))


@cache
def other_messages() -> tuple[type[Message], ...]:
    """Return the classes of headers, internal topic records, control records and messages that clients embed."""
    modules = [import_module(f"{PACKAGE}.{name}") for name in OTHER_MODULES]
    return tuple(message for module in (*modules, quorum_state) for message in declared_in(module))


def declared_in(module: ModuleType) -> list[type[Message]]:
    """Return the messages that a module declares, in declaration order."""
    return [
        value
        for value in vars(module).values()
        if isinstance(value, type) and issubclass(value, Message) and value.__module__ == module.__name__
    ]


@cache
def all_messages() -> tuple[type[Message], ...]:
    return api_messages() + other_messages()


@cache
def all_versions() -> tuple[Versioned, ...]:
    """Return every combination of message and version."""
    return tuple(Versioned(message, version) for message in all_messages() for version in message.VERSIONS.all)
