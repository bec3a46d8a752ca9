"""Exactly-once processors that run as subprocesses, one for each client library."""


def value_of(name: str, transaction: int, partition: int, offset: int) -> bytes:
    """Return the output value for an input record."""
    return f"{name}:{transaction}:{partition}:{offset}".encode()
