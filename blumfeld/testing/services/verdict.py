"""End a test, or a block of one: wait for `kafka_quiet`, and then judge the programs that it has used.

The wait is a fixed time, because neither a program's CPU use nor its client shows that it has finished a record.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

from blumfeld.env.unpatched import sleep
from blumfeld.testing.faults.undo import release_held, releases
from blumfeld.testing.helpers.notices import note
from blumfeld.testing.helpers.owners import Kind, Owner, now_ms, owners
from blumfeld.testing.services import sharing
from blumfeld.testing.services.failure import ServiceFailed
from blumfeld.testing.services.lifecycle import ALIVE

if TYPE_CHECKING:
    from blumfeld.testing.services.program import Program


def judge(test: Owner, programs: Sequence[Program], error: BaseException | None) -> None:
    """Wait for expected errors and `kafka_quiet`. Raise the programs' new failures, unless the test has an error."""
    __tracebackhide__ = True
    if test.has_finished or isinstance(error, KeyboardInterrupt):
        return
    _wait(test, programs, error)
    _raise_failures(test, programs, error)


def _wait(test: Owner, programs: Sequence[Program], error: BaseException | None) -> None:
    for program in programs if error is None else ():
        program.wait_for_expected_errors(test)
    if test.settings.quiet_s:
        owners.is_recovering = False
        sleep(test.settings.quiet_s)
        owners.last_wait_ms = now_ms()
        for program in programs:
            program.end_if_not_reading()


def wait_for_recovery(earlier_releases: Container[object] = ()) -> None:
    """Release what removed faults still hold. If a fault has ended since the last wait, wait `kafka_quiet` again.

    Otherwise a write that a program retries would arrive during the next test. Nothing is judged after this wait.
    """
    release_held(earlier_releases)
    is_recovering, owners.is_recovering = owners.is_recovering, False
    quiet_s = owners.current.settings.quiet_s
    if is_recovering and quiet_s and any(program.state in ALIVE for program in sharing.programs):
        sleep(quiet_s)


def _raise_failures(test: Owner, programs: Sequence[Program], error: BaseException | None) -> None:
    __tracebackhide__ = True
    if error is None and (failures := [found for each in programs for found in each.take_failures(test)]):
        raise ServiceFailed("\n".join(failures))


def _programs_of(test: Owner, bootstrap_servers: str | None = None) -> list[Program]:
    used = sharing.used_programs(bootstrap_servers)
    return used + [each for each in sharing.programs if each not in used and each.errors.has_expectations(test)]


def wait_before_tear_down(test: Owner) -> None:
    """Make the final wait of a `unittest.TestCase`, whose `tearDown` can stop a program or accept its exit."""
    programs = _programs_of(test)
    _wait(test, programs, None)
    for program in programs:
        program.settle()
    test.is_in_tear_down = True


def finish_test(test: Owner, error: BaseException | None, bootstrap_servers: str | None = None) -> None:
    """Judge a test whose body has ended, with the programs of one cluster or of all. Further calls do nothing."""
    __tracebackhide__ = True
    if test.has_finished:
        return
    used = _programs_of(test, bootstrap_servers)
    try:
        if test.is_in_tear_down:
            _raise_failures(test, used, error)
        else:
            judge(test, used, error)
        for program in used if error is None else ():
            program.errors.note_trace(test)
    finally:
        test.has_finished = True
        for program in used:
            program.errors.finish(test)


def note_doubts(test: Owner, programs: Sequence[Program], *, has_passed: bool) -> None:
    """After a test's teardown, note why it may have passed by mistake."""
    for program in programs:
        if (lines := program.output.take_background_error()) and has_passed and not program.command.strict:
            problem = f"it passed, but a thread or task of {program.command.name} ended with an exception:"
            note("\n  ".join([problem, *lines]), "background exception")
    if has_passed and programs and test.settings.quiet_s is None:
        note(
            f"it passed without waiting for {programs[0].command.name}, so a late record or a crash can go unnoticed. "
            "Set kafka_quiet to the longest time that the service needs for one record, such as 0.2 (seconds), or to 0 "
            "to silence this note.",
            "kafka_quiet",
        )


@contextmanager
def isolated_block(
    get_servers: Callable[[], str], isolate: Callable[[], AbstractContextManager[None]], quiet_s: float | None
) -> Iterator[None]:
    """Run a block of `Cluster.isolated` as a test, whose programs end before the cleanup of `isolate`.

    As a decorator, the result runs once for each call, so it must create its own isolation each time.
    """
    __tracebackhide__ = True
    outer, test = owners.current, Owner(Kind.TEST)
    if quiet_s is not None:
        test.settings = replace(outer.settings, quiet_s=quiet_s)
        if owners.is_in_test and outer.settings.quiet_s is None:  # the enclosing test needs no note about the option
            outer.settings = replace(outer.settings, quiet_s=0)
    with isolate(), ExitStack() as stack:
        stack.callback(sharing.end_owner, test)
        stack.enter_context(owners.running(test))
        # A released write must precede the cleanup. An enclosing test may still measure its own delays.
        stack.callback(wait_for_recovery, () if outer.kind is Kind.RUN else set(releases))
        sharing.begin_test(get_servers())
        try:
            yield
        except BaseException as error:
            finish_test(test, error, get_servers())
            raise
        finish_test(test, None, get_servers())
