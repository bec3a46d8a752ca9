"""Starting and supervising child processes: brokers, the web console and the schema registry."""
