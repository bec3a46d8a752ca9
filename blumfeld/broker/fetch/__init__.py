"""Support for the Fetch handler: incremental fetch sessions."""
