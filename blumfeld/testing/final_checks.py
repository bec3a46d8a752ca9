"""Look for the cause of a note once the body of a test has ended.

Requests during the test could use up its faults, change its request counts or wait for a stopped broker. These checks
run at the start of its teardown instead. They share one time limit, and a check that fails gives no note.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from blumfeld.testing.helpers import notices
from blumfeld.testing.helpers.owners import Owner, owners
from blumfeld.testing.helpers.polling import now_s

if TYPE_CHECKING:
    from blumfeld.testing.connection import Connection

TIME_LIMIT_S: Final = 2.0
MAX_CHECKS: Final = 20
"""The limit for one test. The latest checks are kept."""

Check = Callable[[], Awaitable[str | None]]
"""A function that runs on a client's event loop, and returns the text of a note if there is one."""

_scheduled: dict[Owner, dict[tuple[Connection, Hashable], Check]] = {}


def check_after_test(connection: Connection, key: Hashable, check: Check) -> None:
    """Schedule a check, which replaces any with the same key. Outside the body of a test, do nothing."""
    test = owners.current
    if not owners.is_in_test or test.has_finished:
        return
    checks = _scheduled.setdefault(test, {})
    if not checks:
        test.call_at_end(partial(_run_checks, test))
    checks[connection, key] = check
    for oldest in list(checks)[:-MAX_CHECKS]:
        checks.pop(oldest, None)


def _run_checks(test: Owner) -> None:
    deadline_s = now_s() + TIME_LIMIT_S
    for (connection, _), check in list(_scheduled.pop(test, {}).items()):
        with suppress(Exception):  # the client may be closed, and a test's mocks can raise anything
            is_serving = connection.cluster is None or connection.cluster.is_serving
            remaining_s = deadline_s - now_s()
            if is_serving and remaining_s > 0 and (text := connection.run(_within(remaining_s, check))):
                notices.note_or_log(text)


async def _within(timeout_s: float, check: Check) -> str | None:
    async with asyncio.timeout(timeout_s):
        return await check()
