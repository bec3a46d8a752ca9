"""The wait helper returns the condition's value and explains a timeout, in real and in virtual time."""

import asyncio
import subprocess
import sys

import pytest

from blumfeld.testing.simulation.universe import Universe
from tests.helpers.waiting import DEFAULT_TIMEOUT_S, WaitFailed, until, wait_until


def test_the_first_true_value_is_returned():
    assert wait_until(iter([None, [], "ready", "later"]).__next__) == "ready"


async def test_the_result_of_a_coroutine_function_is_awaited():
    values = iter([0, 0, 7])

    async def read():
        return next(values)

    assert await until(read) == 7


def test_a_timeout_reports_the_description_the_last_value_and_the_details():
    with pytest.raises(WaitFailed) as failure:
        wait_until(list, "a record arrives", timeout_s=0, details=lambda: "the broker's log")
    assert str(failure.value) == "Timed out after 0 s waiting until a record arrives. Last value: []\nthe broker's log"


async def test_a_timeout_without_a_description_quotes_the_condition():
    records = []
    with pytest.raises(WaitFailed, match=r"len\(records\) > 1.*Last value: False"):
        await until(lambda: len(records) > 1, timeout_s=0)


@pytest.mark.slow
def test_a_wait_ends_when_a_watched_process_exits():
    with (
        subprocess.Popen([sys.executable, "-Sc", "raise SystemExit(3)"]) as process,
        pytest.raises(WaitFailed, match="exited with code 3 while waiting until it is ready"),
    ):
        wait_until(list, "it is ready", processes=[process])


def test_the_timeout_is_virtual_in_a_simulation():
    async def seconds_waited():
        loop = asyncio.get_running_loop()
        began = loop.time()
        with pytest.raises(WaitFailed):
            await until(list, interval_s=1)
        return loop.time() - began

    assert Universe(0).run(seconds_waited()) == pytest.approx(DEFAULT_TIMEOUT_S, abs=2)
