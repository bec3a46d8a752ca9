"""Security setup for clusters that `up` or a test creates: users, certificates, tokens and ACLs."""
