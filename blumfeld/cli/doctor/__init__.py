"""The checks of `blumfeld doctor`."""
