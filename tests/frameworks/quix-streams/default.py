"""Writes an invoice for each order, with the default settings of Quix Streams."""

import os

from quixstreams import Application

app = Application(broker_address=os.environ["KAFKA_BOOTSTRAP_SERVERS"], consumer_group="billing")
orders = app.dataframe(app.topic("orders"))
orders.apply(lambda order: {"order": order["id"], "cents": order["cents"]}).to_topic(app.topic("invoices"))
app.run()
