"""Assembly of one node from its configuration: formatting, listeners, and the broker and controller roles."""
