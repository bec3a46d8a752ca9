"""An HTTP client for the console that keeps cookies, follows redirects and submits forms."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from types import CodeType, TracebackType
from typing import Any

from bs4 import BeautifulSoup, Tag
from httpx import ASGITransport, AsyncClient, Response
from jinja2 import BytecodeCache
from jinja2.bccache import Bucket

from blumfeld.cli.commands.console import CONNECT_TIMEOUT_MS, REQUEST_TIMEOUT_MS
from blumfeld.client.cluster import ClusterClient
from blumfeld.console.app import make_app
from blumfeld.console.auth import Authenticator
from blumfeld.console.console import Console
from blumfeld.env.environment import Env
from blumfeld.security.client_security import PLAINTEXT_SECURITY, client_security_from_properties
from blumfeld.testing import unique_name
from tests.helpers.waiting import until

ORIGIN = "http://127.0.0.1:9080"


class CompiledTemplates(BytecodeCache):
    """Shares compiled templates between consoles. Compiling a page takes much longer than most tests of it."""

    def __init__(self) -> None:
        self._code: dict[tuple[str, str], CodeType | None] = {}

    def load_bytecode(self, bucket: Bucket) -> None:
        bucket.code = self._code.get((bucket.key, bucket.checksum))

    def dump_bytecode(self, bucket: Bucket) -> None:
        self._code[bucket.key, bucket.checksum] = bucket.code


COMPILED_TEMPLATES = CompiledTemplates()


class Page:
    """A parsed HTML response."""

    def __init__(self, response: Response) -> None:
        self.status = response.status_code
        self.headers = response.headers
        self.url = response.url.raw_path.decode()
        self.html = response.text
        self.soup = BeautifulSoup(response.text, "html.parser")

    @property
    def text(self) -> str:
        """The page's text with whitespace collapsed."""
        return " ".join(self.soup.get_text(" ").split())

    @property
    def main(self) -> str:
        """The text of the `main` element."""
        return " ".join(self.soup.select_one("main").get_text(" ").split())

    def rows(self, table: str = "table") -> list[dict[str, str]]:
        """Return the rows of the table with the ID `table`, keyed by column title."""
        return [
            {cell["data-title"]: cell.get_text() for cell in row.select("td")}
            for row in self.soup.select(f"[id='{table}'] tbody tr")
        ]

    @property
    def command(self) -> list[str]:
        """The last command line on the page, split into arguments."""
        return shlex.split(self.soup.select(".command code")[-1].get_text())

    def form(self, button: str) -> Tag:
        """Return the last form that contains the button."""
        found = [each for each in self.soup.select("form") if button in each.get_text()]
        assert found, f"no form with the button {button!r}: {self.main}"
        return found[-1]


class ConsoleClient:
    """An HTTP client with its own in-process console. `options` are passed to `Console`."""

    def __init__(
        self,
        servers: str,
        *,
        password: str = "",
        env: Env | None = None,
        security: Mapping[str, str] | None = None,
        **options: Any,
    ) -> None:
        self._is_real_time = env is None
        env = env or Env.real()
        access = client_security_from_properties(dict(security), "security", env) if security else PLAINTEXT_SECURITY
        self.of_pages = unique_name("pages")
        """The client ID of the Kafka requests that pages send."""
        names = iter((self.of_pages, unique_name("overview")))
        self.console = Console(
            lambda: ClusterClient(
                env,
                servers,
                unknown_topic_s=0.5,
                client_id=next(names),
                request_timeout_ms=REQUEST_TIMEOUT_MS,
                connect_timeout_ms=CONNECT_TIMEOUT_MS,
                access=access,
            ),
            Authenticator(env, password, 9080),
            **options,
        )
        self.console.templates._environment.bytecode_cache = COMPILED_TEMPLATES
        self._http = AsyncClient(
            transport=ASGITransport(make_app(self.console), raise_app_exceptions=True),
            base_url=ORIGIN,
            follow_redirects=True,
            timeout=60,
        )

    async def __aenter__(self) -> ConsoleClient:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._http.aclose()
        await self.console.close()

    async def get(self, url: str, **headers: str) -> Page:
        return Page(await self._http.get(url, headers={name.replace("_", "-"): text for name, text in headers.items()}))

    async def send(self, page: Page, button: str, **fields: str) -> Page:
        """Fill in and submit the form that contains the button."""
        form = page.form(button)
        assert form["method"] == "post"
        sent = "input[name]:not([type=checkbox], [type=radio]), input[name][checked]"
        typed = {each["name"]: each.get("value", "") for each in form.select(sent)}
        typed |= {each["name"]: each.get_text().removeprefix("\n") for each in form.select("textarea[name]")}
        for each in form.select("select[name]"):
            typed[each["name"]] = (each.select_one("option[selected]") or each.select_one("option"))["value"]
        assert fields.keys() <= {each["name"] for each in form.select("[name]")}
        return Page(await self._http.post(str(form["action"]), data=typed | fields, headers={"origin": ORIGIN}))

    async def post(self, url: str, data: dict[str, str], **headers: str) -> Page:
        return Page(await self._http.post(url, data=data, headers=headers))

    async def until(self, url: str, holds: Callable[[Page], object]) -> Page:
        """Reload a page until the predicate holds.

        In simulated time, the console's caches expire by themselves. In real time, each reload drops them instead.
        """
        pages: list[Page] = []

        async def reload_and_check() -> object:
            if pages and self._is_real_time:
                self.console.cache.invalidate()
                self.console.overview.invalidate()
            pages[:] = [await self.get(url)]
            return holds(pages[0])

        await until(reload_and_check, f"{url} has the expected content", interval_s=0.05, details=lambda: pages[0].text)
        return pages[0]


@asynccontextmanager
async def site_of(servers: str, **options: Any) -> AsyncIterator[str]:
    """Serve a console on a free port and yield its URL. `options` are passed to `Console`."""
    from blumfeld.console.server import serve
    from blumfeld.launch.processes.console import HOST, open_socket, url_of

    listening, stopping = open_socket(HOST, 0), asyncio.Event()
    serving = asyncio.create_task(serve(ConsoleClient(servers, **options).console, listening, stopping))
    try:
        yield url_of(listening)
    finally:
        stopping.set()
        await serving
