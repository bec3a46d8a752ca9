"""A service on its client's default settings, which starts at `latest`. Its argument selects the client."""

import asyncio
import os
import sys
import time

SERVERS = os.environ.get("KAFKA_BOOTSTRAP_SERVERS")
GROUP = os.environ.get("GROUP", "greeter")


def greet(guest):
    print(f"greeting {guest.decode()}")
    if guest.startswith(b"exit "):
        os._exit(int(guest[5:]))
    return b"hello " + guest


def with_confluent(kind):
    import confluent_kafka

    producer = confluent_kafka.Producer({"bootstrap.servers": SERVERS})
    settings = {"bootstrap.servers": SERVERS, "group.id": GROUP}
    if kind == "share":
        consumer = confluent_kafka.ShareConsumer(settings)
    else:
        consumer = confluent_kafka.Consumer(settings | ({"group.protocol": kind} if kind == "consumer" else {}))
    if kind == "assign":
        consumer.assign([confluent_kafka.TopicPartition("guests", 0)])
    else:
        consumer.subscribe(["guests"])
    while True:
        found = consumer.poll(0.1)
        for guest in found if kind == "share" else [found]:
            if guest is not None and not guest.error():
                producer.produce("greetings", greet(guest.value()))
                producer.flush()


def with_kafka_python(group):
    import kafka

    producer = kafka.KafkaProducer(bootstrap_servers=SERVERS)
    for guest in kafka.KafkaConsumer("guests", bootstrap_servers=SERVERS, group_id=group):
        producer.send("greetings", greet(guest.value)).get()


async def with_aiokafka():
    import aiokafka

    async with (
        aiokafka.AIOKafkaProducer(bootstrap_servers=SERVERS) as producer,
        aiokafka.AIOKafkaConsumer("guests", bootstrap_servers=SERVERS, group_id=GROUP) as consumer,
    ):
        async for guest in consumer:
            await producer.send_and_wait("greetings", greet(guest.value))


if __name__ == "__main__":
    print("started")
    time.sleep(float(os.environ.get("DELAY_S", "0")))
    match sys.argv[1]:
        case "kafka-python":
            with_kafka_python(GROUP)
        case "no-group":
            with_kafka_python(None)
        case "aiokafka":
            asyncio.run(with_aiokafka())
        case kind:
            with_confluent(kind)
