"""Writes an invoice for each order with Quix Streams, and skips records that are not orders."""

import os

from quixstreams import Application
from quixstreams.models import SerializationError


def skip_invalid_json(error, message, logger):
    logger.error("Cannot read an order: %s", error)
    return isinstance(error, SerializationError)


app = Application(
    broker_address=os.environ["KAFKA_BOOTSTRAP_SERVERS"], consumer_group="billing", on_consumer_error=skip_invalid_json
)
orders = app.dataframe(app.topic("orders")).filter(lambda order: isinstance(order, dict) and "id" in order)
orders.apply(lambda order: {"order": order["id"], "cents": order["cents"]}).to_topic(app.topic("invoices"))
app.run()
