"""Chaos mode outside the brokers: run it, and explain the failures that it causes."""
