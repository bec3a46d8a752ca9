"""Simulates group coordination on one `__consumer_offsets` partition with seeded faults.

coordinator.py  the partition leader and its log
clients.py      consumers of the consumer and classic protocols
streams.py      Kafka Streams threads
world.py        time, the network, topics, faults and invariants
planted_bugs.py planted bugs that the simulation must detect
"""
