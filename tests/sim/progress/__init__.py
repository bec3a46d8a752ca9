"""Keeps one fault in place in a whole cluster, and requires the progress that Apache Kafka makes despite it.

faults.py        the persistent faults, each with its effect on an Apache Kafka cluster
table.py         the operations, what each of them needs, and the run of one fault against them
world.py         the cluster and the roles of its nodes
actor.py         the client through which an operation sends requests and waits
members.py       group members that work, hang or die
neighbours.py    clients that keep the coordinators, the cleaners and the controller busy
planted_bugs.py  planted bugs that the simulation must detect

The operations are in `partitions.py`, `logs.py`, `groups.py`, `transactions.py`, `shares.py` and `nodes.py`. Each
prepares its topics and clients, awaits `actor.fault()`, and returns when it has made its progress.
"""
