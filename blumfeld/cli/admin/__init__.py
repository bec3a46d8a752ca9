"""Support for the commands that show and change topics, groups, configs and replica assignments."""
