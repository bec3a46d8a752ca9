"""Support for the commands that connect to a schema registry."""
