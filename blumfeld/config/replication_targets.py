"""The hidden topic configs that make a Blumfeld controller add replicas to a topic as brokers join.

`cluster/controller/default_replication.py` describes them. They can be set only when the topic is created.
A single broker also has `TARGET_MIN_ISR` as a cluster-wide config (`cluster/controller/min_isr.py`).
"""

from typing import Final

TARGET_FACTOR: Final = "blumfeld.target.replication.factor"
TARGET_MIN_ISR: Final = "blumfeld.target.min.insync.replicas"
