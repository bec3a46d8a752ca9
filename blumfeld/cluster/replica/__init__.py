"""The replicas of one broker: partitions, leader and follower state, replica fetchers and the purgatory."""
