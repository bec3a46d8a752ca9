"""The exceptions raised while a schema is parsed."""

from collections.abc import Iterator
from contextlib import contextmanager


class InvalidSchemaError(ValueError):
    """A schema is malformed, has an unresolved reference, or exceeds a limit."""


class MissingDependencyError(ValueError):
    """A library of the `schemas` extra is not installed."""


@contextmanager
def in_reference(name: str) -> Iterator[None]:
    """Add the name of a referenced schema to the message of an `InvalidSchemaError`."""
    try:
        yield
    except InvalidSchemaError as error:
        raise InvalidSchemaError(f"In the reference {name[:200]!r}: {error}") from None
