"""The consumer: fetching, group membership, searching and filtering."""
