"""Builds the URLs of message pages and reads their values."""

from __future__ import annotations

from urllib.parse import urlencode

from tests.console.console_client import Page


def url(topic: str, **query: object) -> str:
    return f"/topics/{topic}/messages?{urlencode(query)}"


def values(page: Page) -> list[str]:
    return [summary.get_text().strip() for summary in page.soup.select("#records td > details > summary")]
