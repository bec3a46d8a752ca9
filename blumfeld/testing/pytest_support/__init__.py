"""The parts of the pytest plugin: marks, isolation between tests, chaos mode and failure reports."""
