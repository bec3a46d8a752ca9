"""Support for the Produce handler: record validation, transaction verification, and requests with many partitions."""
