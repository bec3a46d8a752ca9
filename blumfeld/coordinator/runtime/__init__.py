"""The runtime shared by all coordinators, which loads, writes and replays the partitions of an internal topic."""
