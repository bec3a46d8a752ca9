"""Stores each order in a Redis hash."""

import json
import os

from consuming import orders
from redis import Redis

redis = Redis.from_url(os.environ["REDIS_URL"])
for message in orders():
    order = json.loads(message.value())
    redis.hset("orders", order["id"], order["cents"])
