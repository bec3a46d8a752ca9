"""A plain model of what each isolation mode keeps and removes. It knows nothing about brokers."""

from copy import deepcopy
from dataclasses import dataclass, field


@dataclass
class Log:
    """One partition. A record's offset is its index in `values`."""

    values: list = field(default_factory=list)
    start: int = 0
    """The log start offset."""
    old: int = 0
    """The number of records that the mode `records` hides from `kafka`."""
    is_written: bool = False
    """Whether a test has written to the partition since records were last removed."""
    commit: int | None = None


@dataclass
class Topic:
    logs: list
    is_compacted: bool
    is_generated: bool
    is_from_test: bool
    """Whether the current test has created the topic."""


class Model:
    def __init__(self):
        self.topics = {}
        self.mode = None
        self._initial = None

    def prepare(self, mode):
        if self._initial is None:
            self._initial = deepcopy(self.topics)
        self.mode = mode
        if mode == "reset":
            self.topics = deepcopy(self._initial)
        if mode == "records":
            self._remove_records()

    def end_test(self):
        for name, topic in list(self.topics.items()):
            if topic.is_from_test and (topic.is_generated or self.mode != "records"):
                del self.topics[name]
            topic.is_from_test = False
        if self.mode == "records":
            self._remove_records()

    def _remove_records(self):
        for topic in self.topics.values():
            for log in topic.logs:
                if log.is_written:
                    log.old, log.is_written = len(log.values), False
                    log.start = log.start if topic.is_compacted else log.old

    def first_visible(self, log):
        """Return the offset at which the reads of `kafka` begin."""
        return max(log.start, log.old) if self.mode == "records" else log.start

    def has_committed(self, log):
        """Return whether `assert_committed` passes. In the mode `records`, a commit needs a record of this test."""
        is_earlier = self.mode == "records" and log.old > 0 and log.commit == log.old
        return log.commit == len(log.values) and not is_earlier
