"""Hide the pytest run's own owners from a test of the stack."""

from blumfeld.testing.helpers.owners import OwnerStack, owners


def use_fresh_owners(patch, wall_time):
    """Empty the stack and give it a clock, until `patch` is undone."""
    patch.setattr("blumfeld.testing.helpers.owners.wall_time", wall_time)
    for name, value in vars(OwnerStack()).items():
        patch.setattr(owners, name, value)
