"""Listeners and client connections: framing, TLS, SASL and connection limits."""
