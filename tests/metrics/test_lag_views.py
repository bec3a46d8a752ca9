"""The command line, the console, the metrics and the test kit show the same consumer lag."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.lag import reported_lags
from blumfeld.client.groups import CLASSIC
from blumfeld.testing import Cluster
from tests.cli.shell import Shell, commit
from tests.console.console_client import ConsoleClient
from tests.metrics.scraping import scrapes_with

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def broker() -> Iterator[Cluster]:
    """A broker with five records in each of the two partitions of the topic `orders`."""
    with Cluster(config={"blumfeld.metrics.port": 0}, timeout_s=60) as cluster:
        cluster.kafka.topic("orders", partitions=2)
        for partition in (0, 1):
            for _ in range(5):
                cluster.kafka.produce("orders", b"record", partition=partition)
        yield cluster


@pytest.mark.parametrize(("committed", "expected"), [(2, 3), (9, 0)], ids=["behind", "beyond the end"])
async def test_all_views_show_the_same_lag(broker: Cluster, committed: int, expected: int) -> None:
    group, shell = f"at-{committed}", Shell(broker)
    commit(broker.bootstrap_servers, group, "orders", committed)
    (metrics,) = scrapes_with(broker, {f'kafka_consumergroup_lag{{consumergroup="{group}"}}': 1})
    views = {
        "group list": next(row["lag"] for row in shell.json("groups") if row["group"] == group),
        "group details": sum(row["lag"] for row in shell.json("groups", group)),
        "partition metric": metrics.value(f'kafka_consumergroup_lag{{consumergroup="{group}"}}'),
        "topic metric": metrics.value(f'kafka_consumergroup_lag_sum{{consumergroup="{group}"}}'),
        "test kit": next(summary.lag for summary in broker.kafka.groups() if summary.group_id == group),
    }
    assert views == dict.fromkeys(views, expected)
    async with ConsoleClient(broker.bootstrap_servers) as console_client:
        await console_client.until(
            f"/groups?q={group}", lambda page: [row["lag"] for row in page.rows()] == [str(expected)]
        )
        page = await console_client.get(f"/groups/group?id={group}")
        # The second partition has records but no committed offset, so it is listed without a lag.
        assert [row["lag"] for row in page.rows("partitions")] == [str(expected), "–"]


def test_a_partition_without_a_committed_offset_has_no_lag(broker: Cluster) -> None:
    commit(broker.bootstrap_servers, "partial", "orders", 1)
    lags, _ = broker.kafka._run(reported_lags(Gaps(broker.kafka._cluster), "partial", CLASSIC))
    assert {row.partition: row.lag for row in lags} == {0: 4}
    (metrics,) = scrapes_with(broker, {'kafka_consumergroup_lag{consumergroup="partial"}': 1})
    assert metrics.value('kafka_consumergroup_lag_sum{consumergroup="partial"}') == 4
