"""A node's requests to the active controller: registration, heartbeats, forwarding and producer id blocks."""
