"""The runtime shared by all coordinators: it loads, writes and replays the partitions of an internal topic."""
