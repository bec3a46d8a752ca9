"""The steps from options, variables, files and saved settings to a cluster plan and each node's configuration."""
