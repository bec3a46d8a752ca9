"""The HTTP server and the browser protections that the console and the schema registry share."""
