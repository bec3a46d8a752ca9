"""The options, client set-up and output that many commands share."""
