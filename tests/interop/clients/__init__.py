"""Wraps third-party clients in one interface, so that each test can run with all of them."""
