"""Code that wraps request handlers: authorization, quotas, metrics and API version limits."""
