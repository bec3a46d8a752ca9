"""Tests when the mode `reset` restores a cluster, and what it does if it cannot."""

from itertools import groupby
from unittest.mock import Mock

import pytest

from blumfeld.control.client import ControlError
from blumfeld.testing.isolation import MODES, RECORDS, RESET, TOPICS
from blumfeld.testing.isolation.mode import Circumstances, IsolationFailed
from tests.testing.isolation.simulated_suite import NOTIFICATION_WAIT_S, simulated_suite, values


def reset(suite, *, follows_test=True):
    suite.isolation.modes[RESET].prepare(Circumstances(follows_test))


@pytest.mark.slow
def test_the_cluster_is_reset_only_after_a_test_and_also_if_that_has_stopped_it(suite):
    suite.isolation.share([RESET])
    suite.raw.produce("orders", "tea")
    reset(suite, follows_test=False)
    assert values(suite.raw.consume("orders")) == ["tea"]
    with suite.wider_fixture():
        suite.raw.topic("stock")
    suite.stop()
    reset(suite)  # a warning about the loss of `stock` would be an error
    assert (suite.state.is_serving, suite.raw.topics(), suite.raw.consume("orders")) == (True, ["orders"], [])


def test_a_temporary_cluster_without_its_snapshot_is_recreated_once(suite, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(suite, "snapshot", Mock(side_effect=ControlError("the control port is disabled")))
        suite.isolation.share(MODES)
    suite.recreate = Mock()
    for _ in range(2):
        reset(suite)
        assert suite.recreate.call_count == 1


def test_the_data_directory_of_a_user_is_never_deleted(suite):
    suite.isolation.share([TOPICS, RECORDS])  # takes no snapshot
    suite.state.is_temporary = False
    with pytest.raises(IsolationFailed, match=r"cannot reset the cluster: .*Remove the data= argument"):
        reset(suite)


def test_a_reset_discards_what_the_cleanup_knew_about_the_earlier_topics(suite):
    with suite.test(TOPICS, is_open_to_all=True) as kafka:
        kafka.delete_topic("orders")
    with suite.test(TOPICS, is_open_to_all=True) as kafka:
        suite.subscribe(kafka.topic("orders"))
    suite.isolation.modes[TOPICS].begin_test()
    with suite.test(RESET):
        pass
    assert suite.raw.topics() == ["orders"]


@pytest.mark.slow
def test_a_test_that_has_started_the_cluster_still_evicts_the_consumers_of_deleted_topics(suite):
    with suite.test(TOPICS) as kafka:
        is_member = suite.subscribe(kafka.topic("stock"))
    started_ms = suite.now_ms()
    reset(suite, follows_test=False)
    assert suite.now_ms() - started_ms >= 1000 * NOTIFICATION_WAIT_S
    assert not is_member()


@pytest.mark.parametrize(("brokers", "steps"), [(1, ["reset", "wait"]), (2, ["wait", "reset", "wait"])])
def test_several_brokers_finish_an_earlier_eviction_before_the_reset(brokers, steps):
    with simulated_suite(brokers) as suite:
        suite.isolation.share([RESET])
        suite.isolation.modes[TOPICS].begin_test()
        suite.raw.topic("stock")
        suite.isolation.modes[TOPICS].clean_up()
        suite.raw.topic("stock")
        suite.isolation.modes[TOPICS].end_test(is_open_to_all=True)
        control = suite.brokers[1].control
        control.call = control.send = Mock(wraps=control.call)
        reset(suite)
        verbs = [call.args[0] for call in control.call.call_args_list]
        assert [("reset", "wait")[is_wait] for is_wait, _ in groupby(verbs, "state/evicted".__eq__)] == steps
