"""A correct service with SQLAlchemy: it stores each order with its items, and then publishes a confirmation."""

from __future__ import annotations

import json
import os
import signal
import threading
import time
from datetime import datetime
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer
from sqlalchemy import ForeignKey, create_engine, func, make_url, select
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, relationship

RETRY_BACKOFF_S = 0.2


class Base(DeclarativeBase):
    id: Mapped[int] = mapped_column(primary_key=True)


class Customer(Base):
    __tablename__ = "customers"
    name: Mapped[str] = mapped_column(unique=True)


class Item(Base):
    __tablename__ = "items"
    order_id: Mapped[int] = mapped_column(ForeignKey("orders.id"))
    sku: Mapped[str]
    cents: Mapped[int]


class Order(Base):
    __tablename__ = "orders"
    reference: Mapped[str] = mapped_column(unique=True)
    customer_id: Mapped[int] = mapped_column(ForeignKey("customers.id"))
    created_at: Mapped[datetime] = mapped_column(server_default=func.now())
    customer: Mapped[Customer] = relationship()
    items: Mapped[list[Item]] = relationship()


def store(session: Session, reference: str, name: str, items: list[Item]) -> int:
    """Store an order unless it exists, and return its total."""
    order = session.scalar(select(Order).filter_by(reference=reference))
    if order is None:
        customer = session.scalar(select(Customer).filter_by(name=name)) or Customer(name=name)
        session.add(order := Order(reference=reference, customer=customer, items=items))
        session.commit()
    return sum(item.cents for item in order.items)


def check_delivery(error: Any, _: object) -> None:
    if error:
        raise KafkaException(error)  # the process exits without a commit, and is restarted


def publish(topic: str, key: bytes | None, value: bytes | str | None) -> None:
    producer.produce(topic, value, key, on_delivery=check_delivery)
    producer.flush()


def handle(key: bytes | None, value: Any) -> None:
    try:
        order = json.loads(value)
        reference, name, items = order["id"], order["customer"], order["items"]
    except (KeyError, TypeError, ValueError):
        publish("orders.dlq", key, value)
        return
    while True:
        try:
            with Session(engine) as session:
                cents = store(session, reference, name, [Item(**item) for item in items])
            break
        except DBAPIError:
            time.sleep(RETRY_BACKOFF_S)
    publish("confirmations", key, json.dumps({"order": reference, "cents": cents}))


engine = create_engine(make_url(os.environ["DATABASE_URL"]).set(drivername="postgresql+psycopg2"), pool_pre_ping=True)
Base.metadata.create_all(engine)
servers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
consumer = Consumer({**servers, "group.id": "shop", "auto.offset.reset": "earliest", "enable.auto.commit": False})
producer = Producer(servers)
stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
consumer.subscribe(["orders"])
while not stopping.is_set():
    if (message := consumer.poll(0.1)) is not None and not message.error():
        handle(message.key(), message.value())
        consumer.commit(message, asynchronous=False)
consumer.close()
