"""The console's pages. Every module in this package is served and must define a `Page` named `page`."""

from __future__ import annotations

from importlib import import_module
from pkgutil import iter_modules
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.console.page import Page


def pages() -> list[Page]:
    """Import all page modules and return their pages in menu order."""
    found: list[Page] = [import_module(f"{__name__}.{module.name}").page for module in iter_modules(__path__)]
    return sorted(found, key=lambda page: page.order)
