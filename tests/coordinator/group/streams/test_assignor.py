"""The sticky task assignor: its guarantees, and a comparison with Apache Kafka's."""

from __future__ import annotations

import subprocess
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from random import Random

import pytest

from blumfeld.coordinator.group.modern.assignors.spec import run_to_completion
from blumfeld.coordinator.group.streams.assignor import STEPS_BETWEEN_YIELDS, StreamsMemberSpec, TaskSpec, assign
from blumfeld.coordinator.group.streams.tasks import NOTHING, Target
from tests.interop.java import java_command, require_java

PROGRAM = Path(__file__).parent / "java" / "TaskAssignors.java"


class RandomGroup:
    """A random Streams application whose processes join and leave and whose topics grow."""

    def __init__(self, seed: int) -> None:
        self.random = random = Random(seed)
        self.counts = {str(n): random.randint(1, 12) for n in range(random.randint(1, 4))}
        self.stateful = frozenset(name for name in self.counts if random.random() < 0.7)
        self.standbys = random.choice((0, 1, 2))
        self.processes: dict[str, str] = {}
        self.targets: dict[str, Target] = {}
        self._number = 0
        for _ in range(random.randint(1, 4)):
            self.join()

    def join(self) -> None:
        """Add a process with one to three threads."""
        self._number += 1
        for thread in range(self.random.randint(1, 3)):
            self.processes[f"p{self._number}-{thread}"] = f"p{self._number}"

    def remove(self, process: str) -> None:
        self.processes = {thread: its for thread, its in self.processes.items() if its != process}

    def change(self) -> None:
        processes = sorted(set(self.processes.values()))
        if self.random.random() < 0.4 and len(processes) > 1:
            self.remove(self.random.choice(processes))
        if self.random.random() < 0.5:
            self.join()
        if self.random.random() < 0.3:
            self.counts[self.random.choice(sorted(self.counts))] += self.random.randint(1, 4)

    def assign(self) -> dict[str, Target]:
        workers = {
            thread: StreamsMemberSpec(process, self.targets.get(thread, NOTHING))
            for thread, process in self.processes.items()
        }
        self.targets = run_to_completion(assign(TaskSpec(self.counts, self.stateful, self.standbys), workers))  # type: ignore[arg-type,assignment]
        return self.targets


def tasks(target: Target, role: str) -> set[tuple[str, int]]:
    return {(name, p) for name, partitions in getattr(target, role).items() for p in partitions}


@pytest.mark.parametrize("seed", range(100))
def test_every_task_has_one_active_owner_and_standbys_in_other_processes(seed: int) -> None:
    life = RandomGroup(seed)
    for _ in range(8):
        targets = life.assign()
        wanted = {(name, p) for name, count in life.counts.items() for p in range(count)}
        assert Counter(task for t in targets.values() for task in tasks(t, "active")) == dict.fromkeys(wanted, 1)
        copies = min(life.standbys, len(set(life.processes.values())) - 1)
        expected = {task: copies for task in wanted if copies and task[0] in life.stateful}
        assert Counter(task for t in targets.values() for task in tasks(t, "standby")) == expected
        in_process: Counter[object] = Counter()
        for thread, target in targets.items():
            in_process.update(
                (life.processes[thread], task) for role in ("active", "standby") for task in tasks(target, role)
            )
        assert max(in_process.values()) == 1
        life.change()


@pytest.mark.parametrize("seed", range(40))
def test_assignment_is_stable_without_changes(seed: int) -> None:
    life = RandomGroup(seed)
    life.assign()
    life.change()
    life.assign()
    settled = life.assign()
    assert life.assign() == settled


@pytest.mark.parametrize("seed", range(40))
def test_active_tasks_are_balanced(seed: int) -> None:
    life = RandomGroup(seed)
    life.standbys = 0
    for _ in range(5):
        loads = [len(tasks(target, "active")) for target in life.assign().values()]
        assert max(loads) - min(loads) <= 1
        life.change()


def test_leaving_process_moves_only_its_own_tasks() -> None:
    life = RandomGroup(3)
    life.counts, life.stateful, life.standbys, life.processes = {"0": 12}, frozenset("0"), 1, {}
    for _ in range(4):
        life.join()
    before = life.assign()
    gone = life.processes[next(iter(life.processes))]
    life.remove(gone)
    after = life.assign()
    assert all(tasks(before[thread], "active") <= tasks(after[thread], "active") for thread in after)
    lost = [task for thread, target in before.items() if thread not in after for task in tasks(target, "active")]
    heirs = [thread for thread, target in after.items() for task in lost if task in tasks(target, "active")]
    with_copy = [t for t in heirs if tasks(before[t], "standby") & set(lost)]
    assert len(with_copy) >= len(heirs) / 2, "most tasks must move to a thread with their standby"


def reassigned(previous: dict[str, Target], counts: dict[str, int], standbys: int = 0) -> dict[str, Target]:
    """Return the next assignment of stateful tasks to processes with one thread each."""
    members = {name: StreamsMemberSpec(name, target) for name, target in previous.items()}
    return run_to_completion(assign(TaskSpec(counts, frozenset(counts), standbys), members))


def test_balanced_members_keep_all_of_their_standbys() -> None:
    standbys = [(2, 3), (0, 3), (0, 1), (1, 2)]
    previous = {str(n): Target({"0": (n,), "1": (n,)}, {"0": own, "1": own}) for n, own in enumerate(standbys)}
    assert reassigned(previous, {"0": 4, "1": 4}, standbys=2) == previous


def test_task_without_an_owner_goes_to_its_least_loaded_standby() -> None:
    previous = {"ada": Target({"0": (0,)}, {"0": (3,)}), "bob": NOTHING, "eve": Target({}, {"0": (3,)})}
    assert reassigned(previous, {"0": 4})["eve"].active == {"0": (3,)}


@pytest.mark.parametrize("previous", [NOTHING, Target({"0": (0,), "1": (0,)})], ids=["new", "kept"])
def test_tasks_are_assigned_in_the_order_of_their_subtopology_ids(previous: Target) -> None:
    assert reassigned({"ada": previous, "bob": NOTHING}, {"1": 1, "0": 1})["ada"].active == {"0": (0,)}


def test_assignor_pauses_while_it_assigns_many_tasks() -> None:
    work = TaskSpec({"0": 4 * STEPS_BETWEEN_YIELDS}, frozenset(), 0)
    assert len(list(assign(work, {"ada": StreamsMemberSpec("ada", NOTHING)}))) >= 4


def format_values(tasks: Mapping[str, tuple[int, ...]]) -> str:
    return ",".join(f"{name}:{'.'.join(map(str, partitions))}" for name, partitions in tasks.items())


def java_input(life: RandomGroup) -> str:
    """Return the application as an input line for the Java program."""
    parts = ",".join(f"{name}:{count}:{int(name in life.stateful)}" for name, count in life.counts.items())
    threads = [
        f"{thread}|{process}|{format_values(before.active)}|{format_values(before.standby)}"
        for thread, process in life.processes.items()
        for before in [life.targets.get(thread, NOTHING)]
    ]
    return " ".join([str(life.standbys), parts, *threads])


def kept(before: dict[str, Target], after: dict[str, Target]) -> int:
    """Count the active tasks that stay on their thread."""
    return sum(
        len(tasks(target, "active") & tasks(before.get(name, NOTHING), "active")) for name, target in after.items()
    )


def spread(targets: dict[str, Target]) -> int:
    """Return the difference between the largest and smallest number of active tasks per thread."""
    loads = [len(tasks(target, "active")) for target in targets.values()]
    return max(loads) - min(loads)


@pytest.mark.java
def test_stickiness_and_balance_are_as_good_as_apache_kafkas() -> None:
    """Apache Kafka breaks ties by hash order, so only the totals are compared."""
    lines, ours = [], []
    for seed in range(400):
        life = RandomGroup(seed)
        for _ in range(4):
            before = life.targets
            lines.append(java_input(life))
            ours.append((before, life.assign()))
            life.change()
    command = [*java_command(require_java()), str(PROGRAM)]
    done = subprocess.run(command, input="\n".join(lines), capture_output=True, text=True, timeout=120, check=False)
    answers = [line[2:] for line in done.stdout.splitlines() if line.startswith("= ")]
    assert len(answers) == len(ours), done.stderr[-2000:]
    kept_here = kept_there = spread_here = spread_there = 0
    for result_line, (before, after) in zip(answers, ours, strict=True):
        theirs = {}
        for word in result_line.split():
            name, *roles = word.split("|")
            theirs[name] = Target(*(_read(role) for role in roles))
        spread_here += spread(after)
        spread_there += spread(theirs)
        kept_here += kept(before, after)
        kept_there += kept(before, theirs)
    found = f"kept {kept_here} (Kafka: {kept_there}); imbalance {spread_here} (Kafka: {spread_there})"
    assert kept_here >= 0.99 * kept_there, found
    assert spread_here <= 1.01 * spread_there, found


def _read(text: str) -> dict[str, tuple[int, ...]]:
    parts = (part.split(":") for part in text.split(",") if part)
    return {name: tuple(map(int, partitions.split("."))) for name, partitions in parts}
