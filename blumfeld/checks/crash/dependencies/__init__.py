"""The databases and APIs of a service under a crash test. Only the options that name one import this package."""
