"""Streams groups (KIP-1071), in which the coordinator assigns tasks to the threads of a Kafka Streams application.

A task processes one partition of a subtopology's input. `groups` is the entry point, `topics` matches a topology
against the cluster's topics, `assignor` computes the target assignment, and `reconciliation` moves members toward it.
"""
