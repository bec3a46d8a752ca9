"""End-to-end tests in which one of three broker processes is killed, paused, stopped or restarted."""
