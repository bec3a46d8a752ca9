"""The stack of owners agrees with a list, and its periods agree with a record of each millisecond."""

import random
from contextlib import ExitStack

import pytest

from blumfeld.testing.helpers.owners import Kind, Owner, OwnerStack, Settings, owners


@pytest.mark.parametrize("seed", range(5))
def test_blocks_that_end_in_any_order(monkeypatch, seed):
    rng, stack, blocks, in_fixture = random.Random(seed), OwnerStack(), {}, [False] * 4
    root = stack.current
    monkeypatch.setattr("blumfeld.testing.helpers.owners.now_ms", lambda: len(in_fixture))
    for _ in range(60):
        if rng.randrange(4) < len(blocks):
            blocks.pop(rng.choice(list(blocks))).close()
        else:
            owner = Owner(rng.choice(list(Kind)))
            blocks.setdefault(owner, ExitStack()).enter_context(stack.running(owner))
        *_, outer, inner = root, root, *blocks
        assert stack.current is inner
        assert (stack.is_in_test, stack.is_in_fixture) == (inner.kind is Kind.TEST, inner.kind is Kind.FIXTURE)
        assert stack.is_in_nested_fixture == (inner.kind is outer.kind is Kind.FIXTURE)
        in_fixture += [inner.kind is Kind.FIXTURE] * 4
        since_ms = rng.randrange(1, len(in_fixture))
        for margin in 0, 1:
            found = [ms for period in stack.test_periods_ms(since_ms, margin) for ms in range(*period)]
            times = range(since_ms, len(in_fixture))
            assert found == [ms for ms in times if not any(in_fixture[ms - margin : ms + margin + 1])]


def test_an_owner_inherits_the_settings_and_schedules_a_call_in_both_places():
    finalizers, calls = [], []
    with owners.running(Owner(Kind.RUN, Settings(quiet_s=3))):
        owner = Owner(Kind.TEST, add_finalizer=finalizers.append)
    assert (owner.settings.quiet_s, owner.earlier_disruptions) == (3, owners.disruptions)
    owner.call_at_end(lambda: calls.append("stop"))
    finalizers.pop()()
    owner.cleanup.close()
    assert calls == ["stop", "stop"]
