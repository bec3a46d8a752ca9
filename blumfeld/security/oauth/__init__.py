"""OAuth bearer tokens (JWT): retrieval, signature verification and claim validation."""
