"""Writes an invoice for each order with FastStream, and commits an order only after its invoice is written."""

import asyncio
import logging
import os

from faststream import AckPolicy, FastStream
from faststream.kafka import KafkaBroker, KafkaMessage
from pydantic import BaseModel, ValidationError


class Order(BaseModel):
    id: str
    cents: int


broker = KafkaBroker(os.environ["KAFKA_BOOTSTRAP_SERVERS"])


# This policy retries every error, so the handler itself parses the order and skips an invalid one.
@broker.subscriber("orders", group_id="billing", ack_policy=AckPolicy.NACK_ON_ERROR, decoder=lambda message: None)
async def bill(message: KafkaMessage):
    try:
        order = Order.model_validate_json(message.body)
    except ValidationError:
        logging.exception("Skipping an invalid order")
        return
    await broker.publish({"order": order.id, "cents": order.cents}, "invoices")


asyncio.run(FastStream(broker).run())
