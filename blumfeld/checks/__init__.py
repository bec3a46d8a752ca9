"""The checks of users' applications: `crash-test`, chaos mode and the audit."""
