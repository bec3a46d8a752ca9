"""The exceptions raised while a schema is parsed."""


class InvalidSchemaError(ValueError):
    """A schema is malformed, has an unresolved reference, or exceeds a limit."""


class MissingDependencyError(ValueError):
    """A library of the `schemas` extra is not installed."""
