"""Tests who receives the outcome of shielded work."""

import asyncio

import pytest

from blumfeld.env.shielding import shield


@pytest.fixture
async def reported():
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context["exception"]))
    return errors


async def run_callbacks():
    for _ in range(3):
        await asyncio.sleep(0)


@pytest.mark.parametrize("outcome", ["result", OSError(), KeyError()], ids=repr)
async def test_waiting_caller_receives_the_outcome(outcome, reported):
    async def work():
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    assert await asyncio.gather(shield(work(), expected=(OSError,)), return_exceptions=True) == [outcome]
    assert reported == []


async def test_cancelled_caller_affects_neither_the_work_nor_another_caller():
    work = asyncio.Future()
    impatient, patient = shield(work), shield(work)
    impatient.cancel()
    await run_callbacks()
    work.set_result("result")
    assert await patient == "result"


async def test_cancelled_work_cancels_its_callers_quietly(reported):
    work = asyncio.Future()
    impatient, patient = shield(work), shield(work)
    impatient.cancel()
    await run_callbacks()
    work.cancel()
    await run_callbacks()
    assert patient.cancelled()
    assert reported == []


@pytest.mark.parametrize("steps", ["cancel wait fail", "cancel fail", "fail cancel"])
@pytest.mark.parametrize(("error", "reports"), [(ConnectionError(), 0), (KeyError(), 1)], ids=repr)
async def test_only_a_bug_is_reported_after_the_caller_has_given_up(steps, error, reports, reported):
    work = asyncio.Future()
    caller = shield(work, expected=(OSError,))
    for step in steps.split():
        if step == "cancel":
            caller.cancel()
        elif step == "fail":
            work.set_exception(error)
        else:
            await run_callbacks()
    await run_callbacks()
    del work, caller  # asyncio reports an exception that was never retrieved when its future is freed.
    assert reported == [error] * reports


async def test_many_cancelled_callers_leave_one_report(reported):
    work, bug = asyncio.Future(), KeyError()
    for _ in range(10):
        shield(work).cancel()
    await run_callbacks()
    assert len(work._callbacks) == 1
    work.set_exception(bug)
    await run_callbacks()
    assert reported == [bug]
