"""A script starts the request log with its first call of `requests`, after a warm-up that must not count."""

import threading

from confluent_kafka import Consumer, Producer

from blumfeld.testing import Cluster

with Cluster() as cluster:
    kafka, servers = cluster.kafka, {"bootstrap.servers": cluster.bootstrap_servers}
    kafka.topic("orders")
    consumer = Consumer({**servers, "group.id": "kitchen", "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50})
    consumer.subscribe(["orders"])
    cook = threading.Thread(target=lambda: consumer.commit(consumer.poll(30), asynchronous=False))
    cook.start()
    kafka.wait_for_assignment("kitchen")
    producer = Producer(servers)
    producer.produce("orders", "a warm-up")
    producer.flush(30)
    kafka.assert_consumed("kitchen", "orders")
    cook.join()
    consumer.close()

    assert cluster.requests(api="produce") == []
    producer.produce("orders", "two coffees")
    producer.flush(30)
    assert len(cluster.requests(api="produce")) == 1
