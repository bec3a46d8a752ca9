"""Which signals reach a handler inside `ignoring_repeats`. No signal is sent."""

from __future__ import annotations

import asyncio
from signal import SIG_DFL, SIG_IGN, SIGINT, default_int_handler, getsignal, signal
from types import SimpleNamespace
from unittest.mock import Mock

import click
import pytest

from blumfeld.cli.common import repeated_signals, session
from blumfeld.cli.common.repeated_signals import REPEAT_WITHIN_S, ignoring_repeats


@pytest.fixture
def handlers(monkeypatch):
    """The fake table of signal handlers."""
    table = {}
    monkeypatch.setattr(repeated_signals, "signal", SimpleNamespace(getsignal=table.get, signal=table.__setitem__))
    return table


@pytest.mark.parametrize(
    ("times", "handled"), [([0], [0]), ([0, 0.75], [0]), ([0, 1], [0, 1]), ([0, 0.5, 1.25, 2, 2.25], [0, 1.25, 2.25])]
)
def test_a_signal_is_dropped_only_shortly_after_a_handled_one(handlers, monkeypatch, times, handled):
    """The times are multiples of `REPEAT_WITHIN_S`."""
    clock = Mock()
    monkeypatch.setattr(repeated_signals, "time", clock)
    handlers[SIGINT] = handler = Mock()
    with ignoring_repeats(SIGINT):
        for time in times:
            clock.monotonic.return_value = time * REPEAT_WITHIN_S
            handlers[SIGINT](SIGINT, time)
    assert [call.args for call in handler.call_args_list] == [(SIGINT, time) for time in handled]


@pytest.mark.parametrize("handler", [SIG_DFL, SIG_IGN, None, print], ids=["default", "ignored", "foreign", "function"])
@pytest.mark.parametrize("is_main_thread", [False, True])
def test_only_a_function_is_replaced_and_only_in_the_main_thread(handlers, monkeypatch, handler, is_main_thread):
    monkeypatch.setattr(repeated_signals, "current_thread", repeated_signals.main_thread if is_main_thread else object)
    handlers[SIGINT] = handler
    with ignoring_repeats(SIGINT):
        assert (handlers[SIGINT] is not handler) == (handler is print and is_main_thread)
    assert handlers[SIGINT] is handler


def test_a_follower_ignores_a_repeat_that_arrives_after_its_cleanup(monkeypatch):
    waits = []

    def sleep(seconds):
        getsignal(SIGINT)(SIGINT, None)  # raises KeyboardInterrupt unless it is ignored
        waits.append(seconds)

    async def follow():
        session.expect_signal()
        getsignal(SIGINT)(SIGINT, None)
        await asyncio.sleep(0)

    monkeypatch.setattr(repeated_signals, "time", SimpleNamespace(monotonic=lambda: 0))
    monkeypatch.setattr(session, "time", SimpleNamespace(sleep=sleep))
    previous = signal(SIGINT, default_int_handler)
    try:
        with click.Context(click.Command("consume")), pytest.raises(SystemExit) as end:
            session._run_session(follow())
    finally:
        signal(SIGINT, previous)
    assert end.value.code == 0
    assert waits == [REPEAT_WITHIN_S]
