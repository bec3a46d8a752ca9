import pytest

from tests.testing.isolation.simulated_suite import simulated_suite


@pytest.fixture
def suite():
    with simulated_suite() as found:
        yield found
