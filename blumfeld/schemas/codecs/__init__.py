"""Codecs, which convert between values and the bytes of one schema. They do no I/O."""
