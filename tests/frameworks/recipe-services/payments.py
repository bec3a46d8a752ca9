"""Charges each order through an HTTP API, and reads the broker's address from BROKERS."""

import json
import os
from urllib.request import Request, urlopen

from consuming import orders

for message in orders("BROKERS"):
    headers = {"Idempotency-Key": json.loads(message.value())["id"]}
    urlopen(Request(f"{os.environ['PAYMENTS_URL']}/charges", message.value(), headers)).close()
