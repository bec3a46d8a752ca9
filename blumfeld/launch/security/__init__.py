"""The security set-up of clusters that `up` or a test creates: users, certificates, tokens and ACLs."""
