"""Support for the Produce handler: transaction verification, and requests with many partitions."""
