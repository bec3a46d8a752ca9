"""How long a program lasts, which tests its failure concerns, and when it is restarted."""

from contextlib import nullcontext
from itertools import product

import pytest

from blumfeld.testing.helpers.owners import Kind
from blumfeld.testing.services import sharing
from tests.testing.services.fakes import SERVERS, TIMEOUT_S, Broker, failure_of, fake_world

BOTH = (False, True)


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize("end", ["none", "stop", "quit", "crash", "close"])
def test_a_test_restarts_and_checks_only_the_programs_that_it_can_use(end):
    for case in product(BOTH, BOTH, BOTH, BOTH, [None, SERVERS, "other:9092"]):
        reads, is_used, is_dynamic, is_orphan, servers = case
        with fake_world() as world:
            with world.owner(is_used=is_used.__bool__, is_dynamic=is_dynamic) as fixture:
                program = world.run(*["orders"] * reads, ends_with_owner=False)._program
            if is_orphan:
                sharing.end_owner(fixture)
            with world.owner(Kind.TEST):
                if end in ("quit", "crash"):
                    world.process.exit(int(end == "crash"))
                elif end != "none":
                    getattr(program, end)()
            is_here = servers != "other:9092"
            is_shared = is_here and not is_orphan and (is_used or is_dynamic)
            is_seen = is_here and (is_used or (is_orphan and end != "close"))
            assert sharing.begin_test(servers) == [program] * (is_here and not is_orphan and end == "crash"), case
            assert len(world.processes) == 1 + (is_shared and reads and end in ("stop", "quit")), case
            assert sharing.used_programs(servers) == [program] * is_seen, case
            assert bool(failure_of(sharing.check_programs, servers)) == (is_seen and end == "crash"), case


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Kind.TEST, Kind.FIXTURE])
def test_the_end_of_an_owner_notes_each_crash_and_leaves_only_running_orphans(kind):
    for plans in product(product(BOTH, BOTH), repeat=3):
        with fake_world() as world:
            with world.owner(kind) as owner:
                for ends_with_owner, crashes in plans:
                    world.run(ends_with_owner=ends_with_owner)
                    if crashes:
                        world.process.exit(1)
            sharing.end_owner(owner)
            assert [each.is_reaped for each in world.processes] == [any(plan) for plan in plans]
            assert len(sharing.programs) == plans.count((False, False)), plans
            assert len(world.notes) == sum(crashes for _, crashes in plans), plans


@pytest.mark.parametrize(("in_test", "in_block"), list(product(BOTH, BOTH)))
def test_a_stop_outside_a_test_and_a_block_is_final(in_test, in_block):
    with fake_world() as world:
        service = world.run("orders")
        with service if in_block else nullcontext():
            with world.test() if in_test else nullcontext():
                service.stop()
            sharing.begin_test()
            assert (world.process.exit_code is None) == (in_test or in_block)
        assert len(sharing.programs) == (in_test and not in_block)


@pytest.mark.parametrize("in_test", BOTH)
def test_a_stopped_cluster_ends_its_programs_and_the_next_test_restarts_the_shared_ones(in_test):
    with fake_world() as world:
        services = [world.run(broker=Broker("other:9092")), world.run("orders")]
        with world.test() if in_test else nullcontext():
            services.append(world.run("orders", ends_with_owner=False))
            sharing.stop_programs(world.broker)
            world.broker.is_running = False
            assert [each.exit_code for each in world.processes] == [None, 7, 7]
        assert sharing.begin_test() == []
        assert [each._program.is_running() for each in services] == [True, in_test, False]


@pytest.mark.parametrize("rejoins", BOTH)
def test_a_program_that_does_not_notice_a_reset_is_restarted(rejoins):
    with fake_world() as world:
        world.run("orders")
        world.broker.topic_id, world.broker.groups = b"second", {}
        if rejoins:
            world.after(1, lambda: world.broker.assign({"again": [0, 1]}))
        for delay_s in 0.5, 2:
            world.after(delay_s, lambda: world.process.connection.fetch([0, 1]))
        assert sharing.begin_test() == []
        assert (world.now_s, len(world.processes)) == ((2, 1) if rejoins else (TIMEOUT_S, 2))


@pytest.mark.parametrize(("responds", "text"), [(True, "`shop` exited with code 2 before"), (False, "cannot restart")])
def test_a_failed_restart_fails_the_test_instead_of_its_setup(responds, text):
    with fake_world() as world:
        world.run("orders")
        world.process.exit(0)
        world.broker.responds, world.on_launch = responds, lambda process: process.exit(2)
        [program] = sharing.begin_test()
        assert failure_of(program.check).startswith(text)
