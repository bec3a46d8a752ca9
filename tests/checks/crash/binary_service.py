"""A service with binary output. The forms `count` and `fix` keep totals in memory, and the others are correct."""

import gzip
import json
import os
import struct
import sys
import time
import uuid
from collections import Counter
from pathlib import Path

from confluent_kafka import Consumer, Producer


def output(form, message, counts):
    """Return the value and the headers for an order."""
    order = json.loads(message.value())["id"].encode()
    if form == "count":
        counts[message.key()] += 1
        return struct.pack(">q", counts[message.key()]), {}
    if form == "fix":
        counts[message.key()] += round(100 * float(json.loads(message.value())["total"]))
        body = b"8=FIX.4.4\x0152=%f\x0111=%s\x0114=%d\x01" % (time.time(), order, counts[message.key()])
        return body + b"10=%03d\x01" % (sum(body) % 256), {}
    if form == "attempts":
        with Path("attempts").open("ab") as log:
            log.write(order + b"\n")
        attempts = struct.pack(">i", Path("attempts").read_bytes().split().count(order))
        return order + attempts, {"attempts": attempts}
    if form == "coarse-time":
        return order + struct.pack("<q", int(time.time()) // 15), {}
    if form == "gzip":  # its header holds the time in seconds
        return gzip.compress(message.value(), mtime=time.time()), {}
    return order + uuid.uuid4().bytes, {"at": struct.pack(">d", time.time())}


def main():
    servers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
    consumer = Consumer({**servers, "group.id": "binary", "auto.offset.reset": "earliest", "enable.auto.commit": False})
    producer, counts = Producer(servers), Counter()
    consumer.subscribe(["orders"])
    while True:
        if (message := consumer.poll(0.1)) is None or message.error():
            continue
        value, headers = output(sys.argv[1], message, counts)
        producer.produce(
            "out", value, message.key(), headers=headers, on_delivery=lambda error, _: error and os._exit(1)
        )
        producer.flush()
        consumer.commit(message, asynchronous=False)


if __name__ == "__main__":
    main()
