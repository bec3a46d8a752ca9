"""Ten times the topics, partitions, groups and list entries cost about ten times the work.

The operations run on a small and on a large cluster, and each line of the source is compared on its own. A loop over
the product of two sizes therefore shows at once, even if other work still exceeds it at these sizes. Loops inside the
interpreter, such as `item in a_list`, count as one line.
"""

import asyncio
import inspect
import re
from typing import NamedTuple

import pytest

from blumfeld.broker.api_table import SERVED
from blumfeld.cluster.controller.periodic import PeriodicTasks
from blumfeld.cluster.metadata import delta
from blumfeld.concurrency import budgets
from blumfeld.coordinator.runtime.shard import Shard
from blumfeld.protocol.keys import ApiKey, request_class
from tests.scale import exemptions
from tests.scale.line_counts import FILES, SOURCE, LineCounts, line_id, location
from tests.scale.operations import OPERATIONS
from tests.scale.world import running_world

SMALL, LARGE = 3, 30
MAX_GROWTH = 25
"""A linear cost grows tenfold, or twice that if a timer fires once more. A quadratic cost grows a hundredfold."""
MIN_BASELINE = 4 * SMALL
"""The number of replicas in the small cluster. Some lines run only in the large one, where work is time-sliced."""
MAX_BORROWED_BASELINE = 10 * SMALL
"""The limit of a baseline that comes from a distant operation. A higher one would hide the misuse of a busy helper."""
MAX_STEP_GROWTH = 20
FIRST_OPERATION_S = 2.1


class Measurement(NamedTuple):
    counts: dict[str, LineCounts]
    api_keys: set
    record_types: set
    coordinator_timers: set
    storage_tasks: list

    def lines(self):
        return {line for counts in self.counts.values() for line in counts.total}


def measure(size):
    """Run all operations on a cluster of the given size."""
    counts, record_types, timers = {}, set(), set()
    replay, expire = delta.MetadataDelta.replay, Shard.expire
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(budgets, "METADATA_SLICE_S", 0)  # Work takes no simulated time, so end a slice at every yield.
        with running_world(size) as world:
            patch.setattr(delta.MetadataDelta, "replay", lambda d, r: (record_types.add(type(r)), replay(d, r))[1])
            patch.setattr(Shard, "expire", lambda shard, key: (timers.add(key), expire(shard, key))[1])
            end_s = FIRST_OPERATION_S
            run_until(world, end_s, "the start")
            for name, operation in OPERATIONS.items():
                end_s += operation.duration_s
                counts[name] = LineCounts()
                for node in world.nodes.values():
                    node.host.after_turn = counts[name].end_step
                with counts[name].counting():
                    world.run(operation.run(world))
                    run_until(world, end_s, name)
            tasks = [task.__func__ for _, task in world.components.replicas.logs.maintenance._schedule._tasks]
    return Measurement(counts, world.sent, record_types, timers, tasks)


def run_until(world, end_s, name):
    left_s = end_s - world.universe.elapsed_s
    assert left_s >= 0, f"{name} needs a longer duration"
    world.run(asyncio.sleep(left_s))


@pytest.mark.slow
def test_work_grows_in_proportion():
    """All checks are in one test, so that only one worker process measures."""
    small, large = measure(SMALL), measure(LARGE)
    problems = [
        *lines_that_grow_too_fast(small, large),
        *steps_that_grow_too_fast(small, large),
        *(f"{kind} needs an operation or an exemption" for kind in unmeasured_kinds(large)),
    ]
    assert not problems, "\n".join(problems)


def with_neighbours(small):
    """Yield each operation's name, with its counts and those of the operations before and after it."""
    counts = [*small.counts.values()]
    for index, name in enumerate(small.counts):
        yield name, counts[max(index - 1, 0) : index + 2]


def lines_that_grow_too_fast(small, large):
    """Background work can fall into different operations at the two sizes, so other operations raise the baseline."""
    for name, neighbours in with_neighbours(small):
        for line, count in large.counts[name].total.items():
            if count <= MAX_GROWTH * MIN_BASELINE:
                continue
            nearby = max(each.total[line] for each in neighbours)
            anywhere = max(each.total[line] for each in small.counts.values())
            if count > MAX_GROWTH * max(nearby, min(anywhere, MAX_BORROWED_BASELINE)):
                yield f"{name}: {location(line)} ran {nearby} times, and {count} times at ten times the size"


def steps_that_grow_too_fast(small, large):
    for name, neighbours in with_neighbours(small):
        before, after = max(each.longest_step for each in neighbours), large.counts[name].longest_step
        if after > MAX_STEP_GROWTH * before:
            yield f"{name}: the longest step has {before} lines, and {after} lines at ten times the size"


def unmeasured_kinds(measured):
    """Yield the requests with a list, metadata records and periodic tasks that no operation has caused."""
    with_list = {ApiKey(key) for key in SERVED if any(field.is_array for field in request_class(ApiKey(key)).fields)}
    yield from (key.name for key in with_list - measured.api_keys - exemptions.REQUESTS)
    yield from (kind.__name__ for kind in delta._REPLAY.keys() - measured.record_types - exemptions.RECORDS)

    lines = measured.lines()
    for task in measured.storage_tasks:
        code = task.__code__
        if lines.isdisjoint(line_id(code.co_filename, number) for _, _, number in code.co_lines() if number):
            yield task.__qualname__

    source, first = inspect.getsourcelines(PeriodicTasks.due_tasks)
    for number, text in enumerate(source, first):
        if text.lstrip().startswith("yield ") and line_id(inspect.getfile(PeriodicTasks), number) not in lines:
            yield f"the controller's task {text.split()[1]}"

    fired = {key[-1] for key in measured.coordinator_timers}
    for path in FILES:
        module, text = path.relative_to(SOURCE).as_posix(), path.read_text(encoding="utf-8")
        for timer in re.findall(r'^\w+_KEY\b.* = \(.*"([\w-]+)",?\)$', text, re.MULTILINE):
            if timer not in fired | exemptions.COORDINATOR_TIMERS:
                yield f"the timer {timer} of {module}"
        for number, line in enumerate(text.splitlines(), 1):
            if ".call_later(" in line and line_id(path, number) not in lines and module not in exemptions.TIMER_MODULES:
                yield f"the timer in {module}:{number}"
