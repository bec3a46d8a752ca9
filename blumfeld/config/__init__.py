"""Broker and topic configuration: the table of options and the sources of their values.

This package performs no I/O; `launch/` reads files and the environment. `options.py` indexes the table, `values.py`
parses and validates values, `kafka_config.py` combines the sources into a `Config`, and `describe.py` builds
DescribeConfigs entries.
"""
