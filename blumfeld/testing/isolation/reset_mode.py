"""The isolation mode `reset`, which restores the whole cluster before each test.

It also deletes a test's topics afterwards, because the next test can use another mode.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from blumfeld.control.client import ControlError
from blumfeld.launch.cluster_control.snapshots import restore
from blumfeld.testing.isolation.mode import Circumstances, IsolationFailed
from blumfeld.testing.isolation.topics_mode import TopicsMode

if TYPE_CHECKING:
    from blumfeld.testing.cluster_state import ClusterState
    from blumfeld.testing.isolation.evictions import Evictions
    from blumfeld.testing.isolation.shared_cluster import SharedCluster
    from blumfeld.testing.isolation.topic_cleanup import TopicCleanup
    from blumfeld.testing.restarts import RecordLoss

SNAPSHOT: Final = "pytest-baseline"


class ResetMode(TopicsMode):
    """The mode `reset`.

    Args:
        recreate: Restarts the brokers without their data.
        on_reset: Is called after each reset.
    """

    def __init__(
        self,
        cleanup: TopicCleanup,
        evictions: Evictions,
        cluster: SharedCluster,
        state: ClusterState,
        loss: RecordLoss,
        recreate: Callable[[], None],
        on_reset: Callable[[], None],
    ) -> None:
        super().__init__(cleanup, evictions, state.view)
        self._cluster = cluster
        self._state = state
        self._loss = loss
        self._recreate = recreate
        self._on_reset = on_reset

    def share(self) -> None:
        with suppress(ControlError):  # `_reset` then starts the cluster again
            self._cluster.snapshot(SNAPSHOT)

    def prepare(self, test: Circumstances) -> None:
        self._view.hides = False
        self._view.add_earlier_tests(test.unclaimed_ms)
        if test.follows_test:
            self._reset()
        if test.owned_ms is not None:
            self._cleanup.begin_test(test.owned_ms)
        self._evictions.evict_consumers()
        self._evictions.wait_for_consumers()

    def _reset(self) -> None:
        """Restore the state that `share` recorded.

        The restore can fail, for example because a restarted broker lost the snapshot. The cluster is then restarted
        without its data.

        Raises:
            IsolationFailed: If the restore fails and the user supplied the data directory, which is never deleted.
        """
        self._cleanup.end_test()
        if len(self._state.brokers) > 1:  # only a single broker keeps tracking the consumers of an earlier eviction
            self._evictions.wait_for_consumers()
        self._evictions.deleted_topics, self._evictions.recreated_topics = set(), set()
        with self._loss.limited_to(()):
            self._cluster.start()
            try:
                # `Cluster.restore` would make an idle registry create its topic
                restore(self._state.controls(), SNAPSHOT)
            except ControlError as error:
                if not self._state.is_temporary:
                    raise IsolationFailed(
                        f"cannot reset the cluster: {error}. The cluster cannot be recreated either, because that "
                        "would delete the data directory given with data=. Remove the data= argument, or use the "
                        "kafka_cluster fixture in tests that restart brokers"
                    ) from None
                self._recreate()
                self.share()
        self._on_reset()

    def end_test(self, *, is_open_to_all: bool) -> None:
        super().end_test(is_open_to_all=False)  # the reset removes the consumers

    def explain_failure(self) -> list[tuple[str, str]]:
        return []
