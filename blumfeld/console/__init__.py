"""The web console for one cluster, which runs in its own process."""
