"""Blumfeld is a message broker and cluster that is compatible with Apache Kafka clients."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld import kernel as kernel  # installs the import hook for the compiled request path

if TYPE_CHECKING:
    from blumfeld import testing as testing

__version__ = "0.15.0"


def __getattr__(name: str) -> Any:
    """Import `blumfeld.testing` on first access, so that starting a broker does not pay for the import."""
    if name == "testing":
        import importlib

        return importlib.import_module("blumfeld.testing")
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
