"""Jinja template rendering, with HTML escaping and visible escapes for control characters in all output."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import quote, urlencode

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from blumfeld.console import texts
from blumfeld.console.commands import command
from blumfeld.console.contents import json_tokens

if TYPE_CHECKING:
    from blumfeld.console.page import Page
    from blumfeld.console.visit import Visit

HERE: Final = Path(__file__).parent
STATIC: Final = HERE / "static"


class MenuEntry(NamedTuple):
    """One link in a menu."""

    title: str
    url: str
    is_current: bool


class Templates:
    """The console's Jinja environment, with its filters and global functions."""

    def __init__(self, pages: Sequence[Page]) -> None:
        self._pages = pages
        self._environment = Environment(
            loader=FileSystemLoader(HERE / "templates"),
            autoescape=True,
            undefined=StrictUndefined,
            finalize=texts.visible,
            trim_blocks=True,
            lstrip_blocks=True,
            auto_reload=False,
        )
        self._environment.filters.update(
            count=texts.count, size=texts.size, rate=texts.rate, duration=texts.duration, timestamp=texts.timestamp
        )
        self._environment.filters.update(span=texts.span, moment=texts.moment)  # earlier names
        self._environment.globals.update(asset=asset, url=url, menu=self.menu, json_tokens=json_tokens, cli=command)

    def render(self, template: str, **context: Any) -> str:
        """Render a template to HTML."""
        return self._environment.get_template(template).render(context)

    def menu(self, visit: Visit, name: str = "") -> list[MenuEntry]:
        """Return the entries of the named menu, with the entry of the current page marked."""
        words = {key: quote(str(value), safe="") for key, value in {**visit.query, **visit.path}.items()}
        links = [
            (page.title, page.path.format_map(words))
            for page in self._pages
            if page.title and page.menu == name and (not page.needs_control or visit.controls)
            if not page.needs_registry or visit.console.schemas.serde is not None
        ]
        current_path = quote(visit.request.scope["path"])
        matching = [link for _, link in links if f"{current_path}/".startswith(f"{link.partition('?')[0]}/")]
        here = max(matching, key=len, default=None)
        return [MenuEntry(title, link, link == here) for title, link in links]


@cache
def asset(name: str) -> str:
    """Return the URL of a static file. It includes a content hash, so browsers can cache the file indefinitely."""
    return f"/static/{name}?{hashlib.sha256((STATIC / name).read_bytes()).hexdigest()[:12]}"


def url(*parts: object, **query: object) -> str:
    """Build a console URL from path segments and query parameters, as in `url("topics", name)`.

    Pass arbitrary names, such as group IDs, as query parameters, because a name like `..` is unsafe in a path.
    """
    path = "/" + "/".join(quote(str(part), safe="") for part in parts)
    return f"{path}?{urlencode({name: str(value) for name, value in query.items()})}" if query else path
