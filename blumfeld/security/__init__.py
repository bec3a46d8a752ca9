"""TLS, SASL authentication, ACL authorization and quotas, for both brokers and clients.

Apart from loading keys and tokens, this package does no I/O and does not manage connections. It takes configuration,
SASL tokens, metadata records and the time as input, and returns TLS contexts, SASL replies and decisions.
"""
