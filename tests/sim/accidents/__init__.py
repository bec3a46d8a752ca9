"""The accident matrix: three nodes, damaged disks, and the documented ways to serve the records again."""
