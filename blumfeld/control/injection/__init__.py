"""The code that injects faults into a node's requests and connections, and logs its requests."""
