"""A script decorates its checks with `isolated()`, calls one twice, and nests blocks."""

from blumfeld.testing import Cluster

cluster = Cluster()


@cluster.isolated()
def check(dish):
    cluster.kafka.produce("orders", dish)
    with cluster.isolated():
        cluster.kafka.produce("notes", dish)
    assert cluster.kafka.topics() == ["orders"]
    assert [record.value for record in cluster.kafka.consume("orders")] == [dish]


with cluster:
    check(b"tea")
    check(b"coffee")
    assert cluster.kafka.topics() == []
