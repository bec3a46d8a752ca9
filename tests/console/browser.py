"""Headless Chromium for console tests.

    async def test_topics(browser: Browser) -> None:
        page = await browser.open("/topics", width=375, is_dark=True)

A test fails if a page logs an error or fails to load a resource. `BLUMFELD_SCREENSHOTS=DIR` saves a screenshot of every
page that a test leaves open.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from playwright.async_api import Browser as Chromium
from playwright.async_api import ConsoleMessage, Page, Response

PROGRAM = "BLUMFELD_CHROMIUM"
PICTURES = "BLUMFELD_SCREENSHOTS"
NAMES = ("chromium", "chromium-browser", "google-chrome", "google-chrome-stable", "chrome")
QUIETLY = (
    *("--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic"),
    *("--no-first-run", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
)
"""Chromium options that disable all network traffic except to the console."""


def program() -> str | None:
    """Return the path of the browser, or None if none is installed."""
    return os.environ.get(PROGRAM) or next(filter(None, map(shutil.which, NAMES)), None)


class Browser:
    """The browser windows of one test. Relative paths resolve against the console's URL."""

    def __init__(self, chromium: Chromium, url: str, name: str) -> None:
        self._chromium = chromium
        self.url = url
        self._name = name
        self._open: list[Page] = []
        self.complaints: list[str] = []
        """Page errors, warnings and failed responses. A test that expects a failure clears the list."""

    async def open(self, path: str, *, width: int = 1440, is_dark: bool = False, has_script: bool = True) -> Page:
        """Open a page in a new browser context."""
        context = await self._chromium.new_context(
            base_url=self.url,
            viewport={"width": width, "height": 900},
            color_scheme="dark" if is_dark else "light",
            java_script_enabled=has_script,
        )
        context.set_default_timeout(20_000)
        page = await context.new_page()
        page.on("console", self._hear)
        page.on("pageerror", lambda error: self.complaints.append(str(error)))
        page.on("response", self._see)
        self._open.append(page)
        await page.goto(path)
        return page

    def _hear(self, message: ConsoleMessage) -> None:
        if message.type in ("error", "warning"):
            self.complaints.append(f"{message.text} ({message.location.get('url')})")

    def _see(self, response: Response) -> None:
        if response.status >= 400:
            self.complaints.append(f"{response.status} {response.url}")

    async def keep_picture(self, page: Page) -> None:
        """Save a full-page screenshot if `BLUMFELD_SCREENSHOTS` is set."""
        pictures = os.environ.get(PICTURES)
        if pictures:
            name = f"{self._name}-{len(list(Path(pictures).glob(f'{self._name}-*'))):02}.png"
            await page.screenshot(path=Path(pictures, name), full_page=True)

    async def close(self) -> None:
        """Close all windows."""
        while self._open:
            page = self._open.pop()
            await self.keep_picture(page)
            await page.context.close()


WINDOWS = (("light", 1440), ("dark", 375))
"""Color schemes and widths: a light desktop window and a dark phone window."""
LOOK = """() => ({
    titles: document.querySelectorAll("h1").length,
    beyond: Math.max(document.documentElement.scrollWidth - document.documentElement.clientWidth, 0),
    unnamed: [...document.querySelectorAll("a, button, input:not([type=hidden]), textarea, select")]
        .filter((each) => !(each.textContent.trim() || each.labels?.length || each.ariaLabel))
        .map((each) => each.outerHTML),
})"""
"""A script that returns the number of h1 headings, the horizontal overflow and the controls without a label."""
