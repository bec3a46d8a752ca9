"""Support for the Fetch handler: fetch sessions, and requests with many partitions."""
