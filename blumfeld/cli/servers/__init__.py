"""Support for the commands that start a broker, the console or the schema registry."""
