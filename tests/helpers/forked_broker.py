"""Starts `blumfeld up` through the test kit's fork server, which saves the imports."""

from blumfeld.launch.processes.broker import BrokerProcess


class ForkedBroker(BrokerProcess):
    """A broker process for tests that do not concern its imports, its command line in `ps` or its parent process."""

    def __init__(self, arguments, *, ready_file, log_file):
        super().__init__(arguments, ready_file=ready_file, log_file=log_file, scratch=f"{ready_file}.scratch")
