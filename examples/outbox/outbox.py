"""Store each order and its invoice in one transaction, and publish the invoice from the table `outbox`."""

import json
import os

import psycopg
from confluent_kafka import Consumer, KafkaException, Producer

servers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
consumer = Consumer({**servers, "group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
producer = Producer(servers)
database = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)


def check_delivery(error, _):
    if error:
        raise KafkaException(error)  # the process exits without a commit, and is restarted


def publish(topic, key, value):
    producer.produce(topic, value, key, on_delivery=check_delivery)
    producer.flush()


def bill(order_id, customer, cents):
    invoice = json.dumps({"order": order_id, "cents": cents})
    insert = "insert into orders values (%s, %s, %s) on conflict do nothing"
    with database.transaction():
        if database.execute(insert, (order_id, customer, cents)).rowcount:
            database.execute("insert into outbox (key, value) values (%s, %s)", (customer, invoice))


def publish_outbox():
    for position, key, value in database.execute("select * from outbox order by position").fetchall():
        publish("invoices", key, value)
        database.execute("delete from outbox where position = %s", (position,))  # only after the acknowledgement


consumer.subscribe(["orders"])
while True:
    message = consumer.poll(0.1)
    if message is None or message.error():
        continue
    try:
        order = json.loads(message.value())
        fields = order["id"], order["customer"], order["cents"]
    except (KeyError, TypeError, ValueError):
        publish("orders.dead", message.key(), message.value())
    else:
        bill(*fields)
        publish_outbox()  # also for a redelivered order, whose invoice may still be there
    consumer.commit(message, asynchronous=False)
