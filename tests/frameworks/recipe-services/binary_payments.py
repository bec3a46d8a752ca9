"""Charges each order through an HTTP API. A record's value is the amount as a big-endian integer."""

import os
from urllib.request import Request, urlopen

from consuming import orders

for message in orders():
    url = f"{os.environ['PAYMENTS_URL']}/charges/{message.key().decode()}"
    urlopen(Request(url, b"cents=%d" % int.from_bytes(message.value()), method="PUT")).close()
