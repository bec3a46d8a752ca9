"""Administrative operations, for the command line, the console and the test kit."""
