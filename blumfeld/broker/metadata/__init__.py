"""The cluster metadata as clients see it: addresses, leaders, cached responses and automatic topic creation."""
