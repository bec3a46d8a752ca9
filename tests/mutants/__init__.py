"""Measures which share of small, random changes to the core packages makes a test fail (`make mutants`)."""

SOURCE_FILES = (
    "blumfeld/broker/middleware/authorization/*.py",
    "blumfeld/broker/share/*.py",
    "blumfeld/cluster/controller/**/*.py",
    "blumfeld/cluster/raft/**/*.py",
    "blumfeld/cluster/replica/*.py",
    "blumfeld/coordinator/**/*.py",
    "blumfeld/security/acls.py",
    "blumfeld/security/authorizer.py",
    "blumfeld/storage/cleaner/*.py",
    "blumfeld/storage/log/*.py",
)
