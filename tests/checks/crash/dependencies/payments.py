"""A service that charges each order through $API_URL and adds it to a total in $DATABASE_URL, if they are set.

It is correct, unless its arguments name a bug.
"""

import json
import os
import signal
import sys
import time
import uuid
from contextlib import nullcontext
from pathlib import Path
from urllib.request import Request, urlopen

import psycopg
from confluent_kafka import Consumer

bugs = sys.argv[1:]
database_url = Path(os.environ["URL_FILE"]).read_text() if "url-in-file" in bugs else os.environ.get("DATABASE_URL")
api_url = os.environ.get("API_URL")
database = None


def charge(order):
    key = str(uuid.uuid4()) if "key-per-attempt" in bugs else order["id"]
    urlopen(Request(f"{api_url}/charges", json.dumps(order).encode(), {"Idempotency-Key": key})).close()


def book(order):
    global database
    if database is None or database.closed:
        print("connecting to", database_url)
        database = psycopg.connect(database_url, autocommit=True, prepare_threshold=None)
    with nullcontext() if "marker-first" in bugs else database.transaction():
        if database.execute("insert into inbox values (%(id)s) on conflict do nothing", order).rowcount:
            add = "on conflict (customer) do update set amount = totals.amount + excluded.amount"
            database.execute(f"insert into totals values (%(customer)s, %(total)s) {add}", order)


def handle(order):
    while True:
        try:
            if api_url:
                charge(order)
            if database_url:
                book(order)
        except (OSError, psycopg.OperationalError):
            if "skip-errors" not in bugs:
                time.sleep(0.1)
                continue
        return


servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
consumer = Consumer({"bootstrap.servers": servers, "group.id": "payments", "enable.auto.commit": False})
consumer.subscribe(["orders"])
stopping = []
signal.signal(signal.SIGTERM, lambda *_: stopping.append(True))
while not stopping:
    if (record := consumer.poll(0.1)) is not None and not record.error():
        handle(json.loads(record.value()))
        consumer.commit(record, asynchronous=False)
consumer.close()
