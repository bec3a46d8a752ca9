"""The cluster's control port, and the operations that use the control ports of several nodes."""
