"""The input, output and options of `blumfeld produce` and `blumfeld consume`."""
