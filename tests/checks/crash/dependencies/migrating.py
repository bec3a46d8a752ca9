"""A service that stores orders in the database of $DB_URL, or of $DB_HOST, $DB_PORT and $DB_NAME.

Its argument says when it also creates a table in the database whose URL is in the file `other-url`.
"""

import json
import os
import signal
import sys
import threading
from pathlib import Path

import psycopg
from confluent_kafka import Consumer

(moment,) = sys.argv[1:]
sessions = []


def migrate():
    sessions.append(psycopg.connect(Path("other-url").read_text(), autocommit=True))
    sessions[-1].execute("create table if not exists migrated ()")


if "DB_URL" in os.environ:
    url = os.environ["DB_URL"]
else:
    url = "host={DB_HOST} port={DB_PORT} dbname={DB_NAME} user={DB_USER} password={DB_PASSWORD}".format(**os.environ)
database = psycopg.connect(url, autocommit=True)
database.execute("create table if not exists orders (id text primary key)")
starts = Path("starts")
starts.write_text(starts.read_text() + "." if starts.exists() else ".")
if moment in ("start", f"start-{len(starts.read_text())}"):
    migrate()
if moment == "background":
    threading.Thread(target=migrate, daemon=True).start()

servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
consumer = Consumer({"bootstrap.servers": servers, "group.id": "orders", "enable.auto.commit": False})
consumer.subscribe(["orders"])
stopping = []
signal.signal(signal.SIGTERM, lambda *_: stopping.append(True))
while not stopping:
    if (record := consumer.poll(0.1)) is not None and not record.error():
        if moment == "input":
            migrate()
        if moment == "odd-record" and record.value() is None:
            migrate()
            sys.exit("cannot handle a tombstone")
        database.execute("insert into orders values (%(id)s) on conflict do nothing", json.loads(record.value()))
        consumer.commit(record, asynchronous=False)
consumer.close()
