"""Tests for the API key table and the lookup of message classes."""

from __future__ import annotations

import subprocess
import sys
from typing import get_args

import pytest

from blumfeld.protocol.keys import REMOVED_KEYS, ApiKey, key_of_message, request_class, response_class
from blumfeld.protocol.schema import Request, Response

DECLARED = [key for key in ApiKey if key not in REMOVED_KEYS]


def test_each_request_names_its_own_response_for_the_type_checker() -> None:
    for key in DECLARED:
        named = [name.__forward_arg__ for name in get_args(request_class(key).__orig_bases__[0])]
        assert named == [f"{key.title}Response"], f'derive {key.title}Request from Request["{key.title}Response"]'


def test_message_without_an_api_key_is_refused_with_the_missing_name() -> None:
    with pytest.raises(LookupError, match="Add LIST_THINGS to ApiKey"):
        key_of_message("ListThingsRequest")


def test_api_keys_have_no_gaps() -> None:
    assert [int(key) for key in ApiKey] == list(range(len(ApiKey)))


@pytest.mark.parametrize(
    ("key", "title"),
    [
        (ApiKey.PRODUCE, "Produce"),
        (ApiKey.OFFSET_FOR_LEADER_EPOCH, "OffsetForLeaderEpoch"),
        (ApiKey.ALTER_USER_SCRAM_CREDENTIALS, "AlterUserScramCredentials"),
    ],
)
def test_api_names_match_kafka(key: ApiKey, title: str) -> None:
    assert key.title == title


@pytest.mark.parametrize("key", DECLARED, ids=lambda key: key.name)
def test_request_and_response_classes_are_linked(key: ApiKey) -> None:
    request, response = request_class(key), response_class(key)
    assert issubclass(request, Request)
    assert issubclass(response, Response)
    assert request.KEY is response.KEY is key
    assert request.RESPONSE is response
    assert request.VERSIONS == response.VERSIONS


@pytest.mark.parametrize("key", sorted(REMOVED_KEYS))
def test_removed_api_keys_have_no_messages(key: ApiKey) -> None:
    with pytest.raises(LookupError):
        request_class(key)
    with pytest.raises(LookupError):
        response_class(key)


@pytest.mark.slow
def test_message_modules_are_imported_lazily() -> None:
    code = (
        "import sys; from blumfeld.protocol.keys import ApiKey, request_class\n"
        "name = 'blumfeld.protocol.messages.fetch'; before = name in sys.modules\n"
        "request_class(ApiKey.FETCH); print(before, name in sys.modules)"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["False", "True"]
