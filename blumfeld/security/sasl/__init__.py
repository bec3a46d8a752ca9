"""SASL mechanisms, one module each, with both the server and the client side.

Each side is a state machine over SASL tokens. `exchange.py` defines the interfaces and `mechanisms.py` lists the
mechanisms.
"""
