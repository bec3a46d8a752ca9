"""Seed files: the topics, records, users and ACLs that a new cluster starts with."""
