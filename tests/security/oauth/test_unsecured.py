"""Tests for the decoding of unsecured OAuth tokens."""

import json
from base64 import b64encode, urlsafe_b64encode

import pytest

from blumfeld.security.oauth.unsecured import UnsecuredRules, validate_unsecured_token


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("encode", [urlsafe_b64encode, b64encode])
def test_both_base64_alphabets_are_decoded_without_a_warning(encode):
    name = "???>>>"  # needs both characters in which the alphabets differ
    parts = [json.dumps(part).encode() for part in ({"alg": "none"}, {"sub": name, "exp": 60})]
    header, claims = (encode(part).decode().rstrip("=") for part in parts)
    assert validate_unsecured_token(f"{header}.{claims}.", UnsecuredRules(), 0).name == name
