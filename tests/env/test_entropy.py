"""Tests for the system and seeded sources of randomness."""

from __future__ import annotations

import base64

import pytest

from blumfeld.env.entropy import Entropy, SeededEntropy, SystemEntropy, uuid_from_bytes


@pytest.fixture(params=["system", "seeded"])
def entropy(request: pytest.FixtureRequest) -> Entropy:
    return SystemEntropy() if request.param == "system" else SeededEntropy(7)


def test_uuids_are_unique_version_4_and_never_start_with_a_dash(entropy: Entropy) -> None:
    uuids = {entropy.uuid() for _ in range(500)}
    assert len(uuids) == 500
    for uuid in uuids:
        assert (len(uuid), uuid[6] >> 4, uuid[8] >> 6) == (16, 4, 2)
        assert not base64.urlsafe_b64encode(uuid).startswith(b"-")


def test_uuid_of_rejects_bytes_that_encode_to_a_leading_dash() -> None:
    assert uuid_from_bytes(bytes([62 << 2]) + bytes(15)) is None
    assert uuid_from_bytes(bytes(16)) == bytes([0] * 6 + [0x40, 0, 0x80] + [0] * 7)


def test_numbers_stay_within_their_bounds(entropy: Entropy) -> None:
    assert {entropy.randrange(3) for _ in range(200)} == {0, 1, 2}
    assert entropy.randrange(1) == 0
    assert all(0 <= entropy.random() < 1 for _ in range(100))
    assert entropy.randrange(1 << 70) < 1 << 70
    with pytest.raises(ValueError):
        entropy.randrange(0)


def test_choice_and_shuffle_preserve_the_items(entropy: Entropy) -> None:
    items = list(range(50))
    entropy.shuffle(items)
    assert sorted(items) == list(range(50))
    assert items != list(range(50))
    assert entropy.choice("abc") in "abc"
    assert len(entropy.token(24)) == 24


def test_same_seed_produces_the_same_values() -> None:
    first, second, other = SeededEntropy(1), SeededEntropy(1), SeededEntropy(2)
    story = [(e.uuid(), e.random(), e.randrange(1000), e.token(4)) for e in (first, second, other)]
    assert story[0] == story[1] != story[2]
