"""The active controller's request handlers. Each returns metadata records and a response, and does no I/O."""
