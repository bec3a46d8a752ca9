"""The endpoints of a node's control port, which `control/routes.py` lists."""
