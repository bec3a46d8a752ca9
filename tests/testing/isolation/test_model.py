"""Runs random suites on a simulated cluster, and compares what each test sees with `model.py`."""

import random
from copy import deepcopy
from itertools import count

import pytest

from blumfeld.client.consumer.consumer import EARLIEST
from blumfeld.testing.isolation import MODES, RECORDS
from tests.testing.isolation.model import Log, Model, Topic
from tests.testing.isolation.simulated_suite import simulated_suite

NAMES = ("orders", "invoices", "state")
COMPACTED = "state"
GROUP = "shop"
TESTS = 8


class Run:
    """One random suite. Each step changes both the cluster and the model, and is noted in `history`."""

    def __init__(self, suite, seed):
        self.suite, self.kafka, self.random = suite, suite.kafka, random.Random(seed)
        self.model, self.history, self.numbers = Model(), [], count()
        self.model.topics["orders"] = Topic([Log()], is_compacted=False, is_generated=False, is_from_test=False)
        self.is_in_test = False

    def seed(self):
        for step in (self.create, self.produce, self.produce):
            step()

    def create(self):
        name = self.random.choice([None, *(name for name in NAMES if name not in self.model.topics)])
        is_compacted, partitions = name == COMPACTED, self.random.randint(1, 2)
        config = {"cleanup.policy": "compact"} if is_compacted else {}
        created = self.kafka.topic(name, partitions=partitions, config=config)
        logs = [Log() for _ in range(partitions)]
        self.model.topics[created] = Topic(logs, is_compacted, name is None, self.is_in_test)
        self.history.append(f"create {created}")

    def pick(self):
        name = self.random.choice(list(self.model.topics))
        index = self.random.randrange(len(self.model.topics[name].logs))
        return name, index, self.model.topics[name].logs[index]

    def produce(self):
        name, index, log = self.pick()
        client = self.random.choice([self.kafka, self.suite.raw])
        for _ in range(self.random.randint(1, 2)):
            value = str(next(self.numbers))
            assert client.produce(name, value, key=value, partition=index) == [(index, len(log.values))]
            log.values.append(value)
        log.is_written |= self.is_in_test
        self.history.append(f"produce to {name}-{index} up to {len(log.values)}")

    def commit(self):
        name, index, log = self.pick()
        log.commit = len(log.values)
        self.suite.commit(GROUP, name, index, log.commit)
        self.history.append(f"commit {name}-{index} at {log.commit}")

    def delete_records(self):
        name, index, log = self.pick()
        if name != COMPACTED:
            log.start = self.random.randint(log.start, len(log.values))
            self.suite.delete_records(name, index, log.start)
            self.history.append(f"delete the records of {name}-{index} below {log.start}")

    def delete_topic(self):
        name, _, _ = self.pick()
        if len(self.model.topics) > 1 and self.model.mode == RECORDS:  # the other modes identify topics by name
            self.kafka.delete_topic(name)
            del self.model.topics[name]
            self.history.append(f"delete {name}")

    def save_and_restore(self):
        # A snapshot does not keep the effect of a test's own DeleteRecords.
        logs = [log for topic in self.model.topics.values() for log in topic.logs]
        if all(log.start in (0, log.old) for log in logs):
            self.suite.snapshot()
            saved = deepcopy(self.model.topics)
            self.history.append("snapshot")
            for step in (self.produce, self.commit, self.create):
                step()
            self.suite.restore()
            self.model.topics = saved
            self.history.append("restore")

    def run_test(self, mode):
        self.history.append(f"--- a test in the mode {mode}")
        self.model.prepare(mode)
        place = self.random.choice(["before", "inside", None, None, None, None])
        with self.suite.test(mode, wider_fixture=self.wider_fixture if place == "before" else None):
            self.compare()
            if place == "inside":
                with self.suite.wider_fixture():
                    self.wider_fixture()
            self.is_in_test = True
            steps = [self.produce] * 4 + [self.create, self.commit] * 2
            steps += [self.delete_records, self.delete_topic, self.save_and_restore]
            for step in self.random.choices(steps, k=self.random.randint(0, 4)):
                step()
            self.compare()
            self.is_in_test = False
        self.model.end_test()

    def wider_fixture(self):
        self.history.append("a wider fixture starts")
        self.seed()
        self.history.append("it ends")

    def compare(self):
        kafka, model = self.kafka, self.model
        assert kafka.topics() == sorted(model.topics)
        logs = {(name, index): log for name, topic in model.topics.items() for index, log in enumerate(topic.logs)}
        assert kafka.committed(GROUP) == {place: log.commit for place, log in logs.items() if log.commit is not None}
        for name in model.topics:
            own = list(enumerate(model.topics[name].logs))
            assert read(self.suite.raw, name) == records(own, lambda log: log.start), name
            assert read(kafka, name) == records(own, model.first_visible), name
            assert kafka.offsets(name, EARLIEST) == {index: model.first_visible(log) for index, log in own}, name
        for (name, index), log in logs.items():
            if log.commit is not None and log.start <= log.old:  # otherwise the test has deleted records itself
                assert self.passes_assert_committed(name, index) == model.has_committed(log), (name, index)

    def passes_assert_committed(self, name, index):
        try:
            self.kafka.assert_committed(GROUP, name, partition=index, timeout=0)
        except AssertionError:
            return False
        return True


def read(client, topic):
    return sorted((record.partition, record.offset, record.value.decode()) for record in client.consume(topic))


def records(logs, first):
    return [(index, at, log.values[at]) for index, log in logs for at in range(first(log), len(log.values))]


def check_suite(modes, seed):
    with simulated_suite() as suite:
        run = Run(suite, seed)
        try:
            run.seed()
            for _ in range(TESTS):
                run.run_test(run.random.choice(modes))
        except Exception as error:
            error.add_note("\n".join(run.history))
            raise


SUITES = {**{mode: [mode] for mode in MODES}, "mixed": [*MODES, RECORDS]}


@pytest.mark.slow
@pytest.mark.parametrize(("name", "seed"), [("topics", 0), ("reset", 0), (RECORDS, 0), ("mixed", 2), ("mixed", 12)])
def test_each_mode_keeps_and_removes_what_the_model_does(name, seed):
    check_suite(SUITES[name], seed)


@pytest.mark.full
@pytest.mark.parametrize("seed", range(40))
@pytest.mark.parametrize("name", SUITES)
def test_more_seeds(name, seed):
    check_suite(SUITES[name], seed)
