"""Stores each order in a MongoDB collection."""

import json
import os

from consuming import orders
from pymongo import MongoClient

database = MongoClient(os.environ["MONGODB_URL"]).get_default_database()
for message in orders():
    order = json.loads(message.value())
    database.orders.replace_one({"id": order["id"]}, order, upsert=True)
