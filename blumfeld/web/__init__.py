"""Code that the web console and the schema registry share: the HTTP server, and CSRF and DNS rebinding protection."""
