"""Simulates complete clusters with every kind of client under seeded machine, disk and network faults."""
