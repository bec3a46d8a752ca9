"""Signing keys, key sets and JSON Web Tokens for the OAuth tests."""

from __future__ import annotations

import json
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

NOW = 1_800_000_000
KEYS: dict[str, Any] = {
    "rsa": (rsa.generate_private_key(65537, 2048), "RS256"),
    "other": (rsa.generate_private_key(65537, 2048), "PS384"),
    "ec": (ec.generate_private_key(ec.SECP256R1()), "ES256"),
    "ed": (ed25519.Ed25519PrivateKey.generate(), "EdDSA"),
}


def key_set(*names: str) -> str:
    """Return the public keys with the given names as a JSON Web Key Set."""
    keys = []
    for name in names:
        key, algorithm = KEYS[name]
        made = jwt.get_algorithm_by_name(algorithm).to_jwk(key.public_key(), as_dict=True)
        keys.append({**made, "kid": name, "use": "sig"})
    return json.dumps({"keys": keys})


def token(name: str = "rsa", *, at: float = NOW, headers: dict[str, Any] | None = None, **claims: Any) -> str:
    """Return a one-hour token for alice, signed with key `name`. `claims` override the defaults; None omits a claim."""
    key, algorithm = KEYS[name]
    said = {"sub": "alice", "iat": at, "exp": at + 3600, "iss": "https://issuer", "aud": "kafka", **claims}
    said = {claim: value for claim, value in said.items() if value is not None}
    return jwt.PyJWS().encode(json.dumps(said).encode(), key, algorithm, {"kid": name} if headers is None else headers)
