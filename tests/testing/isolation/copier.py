"""A service that copies `orders` to `receipts` forever, on its client's default settings.

Usage: python copier.py CLIENT START, where START is `earliest`, `latest` or `assign`. The service has a bug: it writes
nothing for an order with the key `silent`.
"""

import asyncio
import os
import sys

INPUT, OUTPUT = "orders", "receipts"
GROUP = "shop"
SILENT = b"silent"


def with_kafka_python(servers, start):
    import kafka

    print("kafka-python", kafka.__version__, flush=True)
    producer = kafka.KafkaProducer(bootstrap_servers=servers)
    if start == "assign":
        consumer = kafka.KafkaConsumer(bootstrap_servers=servers)
        consumer.assign([kafka.TopicPartition(INPUT, 0)])
        consumer.seek(kafka.TopicPartition(INPUT, 0), 0)
    else:
        consumer = kafka.KafkaConsumer(INPUT, bootstrap_servers=servers, group_id=GROUP, auto_offset_reset=start)
    while True:
        record = next(consumer)
        if record.key != SILENT:
            producer.send(OUTPUT, record.value, record.key)


def with_confluent(servers, start):
    import confluent_kafka

    producer = confluent_kafka.Producer({"bootstrap.servers": servers})
    settings = {"bootstrap.servers": servers, "group.id": GROUP}
    if start == "assign":
        consumer = confluent_kafka.Consumer(settings)
        consumer.assign([confluent_kafka.TopicPartition(INPUT, 0, 0)])
    else:
        consumer = confluent_kafka.Consumer(settings | {"auto.offset.reset": start})
        consumer.subscribe([INPUT])
    while True:
        message = consumer.poll()
        if message.error():
            raise confluent_kafka.KafkaException(message.error())
        if message.key() != SILENT:
            producer.produce(OUTPUT, message.value(), message.key())
            producer.poll(0)


def with_aiokafka(servers, start):
    import aiokafka

    async def serve():
        producer = aiokafka.AIOKafkaProducer(bootstrap_servers=servers)
        await producer.start()
        if start == "assign":
            consumer = aiokafka.AIOKafkaConsumer(bootstrap_servers=servers)
            await consumer.start()
            consumer.assign([aiokafka.TopicPartition(INPUT, 0)])
            consumer.seek(aiokafka.TopicPartition(INPUT, 0), 0)
        else:
            consumer = aiokafka.AIOKafkaConsumer(
                INPUT, bootstrap_servers=servers, group_id=GROUP, auto_offset_reset=start
            )
            await consumer.start()
        while True:
            record = await consumer.getone()
            if record.key != SILENT:
                await producer.send(OUTPUT, record.value, record.key)

    asyncio.run(serve())


CLIENTS = {
    "kafka-python": with_kafka_python,
    "kafka-python-2.0": with_kafka_python,
    "confluent": with_confluent,
    "aiokafka": with_aiokafka,
}

if __name__ == "__main__":
    CLIENTS[sys.argv[1]](os.environ["KAFKA_BOOTSTRAP_SERVERS"], sys.argv[2])
