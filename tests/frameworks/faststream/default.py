"""Writes an invoice for each order, with FastStream's default settings."""

import asyncio
import os

from faststream import FastStream
from faststream.kafka import KafkaBroker
from pydantic import BaseModel


class Order(BaseModel):
    id: str
    cents: int


broker = KafkaBroker(os.environ["KAFKA_BOOTSTRAP_SERVERS"])


@broker.subscriber("orders", group_id="billing")
@broker.publisher("invoices")
async def bill(order: Order):
    return {"order": order.id, "cents": order.cents}


asyncio.run(FastStream(broker).run())
