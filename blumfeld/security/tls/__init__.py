"""TLS configured by Apache Kafka's `ssl.*` properties: key stores, contexts, principals and error messages.

Files are read through `env/key_files.py`. A node without a TLS listener never imports this package.
"""
