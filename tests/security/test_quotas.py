"""Tests for quota arithmetic, checked against Apache Kafka's results, and for quota precedence."""

from __future__ import annotations

import pytest

from blumfeld.security.principal import canonical_address
from blumfeld.security.quotas.limits import Limit, Limits
from blumfeld.security.quotas.meters import Meters
from blumfeld.security.quotas.rates import Rate, TokenBucket, Window

# Recorded from Apache Kafka 4.3.1 (Rate, TokenBucket, QuotaUtils) as (time, amount, throttle time in ms).
RATES = {
    "a burst": (
        Window(),
        1000.0,
        [
            *((0, 5000, 0), (100, 5000, 0), (200, 1, 0), (1200, 3000, 2801), (2500, 3000, 5501), (11000, 4000, 9001)),
            *((11199, 0, 8802), (11200, 0, 0), (12300, 100, 0), (13500, 0, 0), (14000, 9000, 3100)),
        ],
    ),
    "sustained excess": (
        Window(),
        1000.0,
        [
            *zip(range(0, 13000, 1000), [1500] * 13, [0] * 6 + [500, 2000, 3500, 5000, 6500, 6500, 6500], strict=True),
            *((13050, 1500, 6450), (40000, 12000, 2000)),
        ],
    ),
    "two long samples": (
        Window(2, 3000),
        10.0,
        [
            *((0, 20, 0), (10, 20, 990), (2999, 5, 0), (3000, 5, 2000), (5999, 10, 1), (8990, 10, 0)),
            *((9100, 100, 6400), (20000, 1, 0)),
        ],
    ),
    "one sample": (Window(1, 1000), 10.0, [(0, 1, 99), (10, 1, 190), (999, 5, 0), (1000, 5, 200), (3999, 10, 999)]),
    "unrecorded amount": (Window(), 1000.0, [(0, 12000, 2000), (0, -12000, 0), (500, 10000, 0), (600, 500, 0)]),
}


@pytest.mark.parametrize("name", RATES)
def test_throttle_time_matches_apache_kafka(name: str) -> None:
    window, limit, steps = RATES[name]
    rate, begin = Rate(window), 1_000_000
    waits = []
    for at_ms, amount, _ in steps:
        rate.record(amount, begin + at_ms)
        waits.append((at_ms, amount, rate.throttle_ms(limit, begin + at_ms)))
    assert waits == steps


def test_token_bucket_throttles_while_its_balance_is_negative() -> None:
    bucket, begin, told = TokenBucket(Window()), 1_000_000, []
    steps = [(0, 50, 0), (0, 10, 0), (0, 1, 1000), (900, 1, 100), (1000, 1, 0), (1000, 3, 200), (1100, 1, 100)]
    steps += [(1200, 1, 0), (30000, 1, 0)]
    for at_ms, amount, _ in steps:
        wait_ms = bucket.throttle_ms(5.0, begin + at_ms)
        if not wait_ms:
            bucket.record(amount, 5.0, begin + at_ms)
        told.append((at_ms, amount, wait_ms))
    assert told == steps
    for at_ms, amount, wait_ms in [(0, 50, 0), (0, 10, 1000), (0, 1, 1200), (900, 1, 500), (1000, 100, 20400)]:
        bucket = TokenBucket(Window()) if (at_ms, amount) == (0, 50) else bucket
        bucket.record(amount, 5.0, begin + at_ms)
        assert bucket.throttle_ms(5.0, begin + at_ms) == wait_ms


ORDER = [  # Quota entities, most specific first, each with the (user, client ID) that shares the quota.
    ({("user", "ann"), ("client-id", "app")}, ("ann", "app")),
    ({("user", "ann"), ("client-id", None)}, ("ann", "app")),
    ({("user", "ann")}, ("ann", "")),
    ({("user", None), ("client-id", "app")}, ("ann", "app")),
    ({("user", None), ("client-id", None)}, ("ann", "app")),
    ({("user", None)}, ("ann", "")),
    ({("client-id", "app")}, ("", "app")),
    ({("client-id", None)}, ("", "app")),
]


def test_the_most_specific_of_eight_levels_applies() -> None:
    quotas = {frozenset(entity): {"producer_byte_rate": float(i)} for i, (entity, _) in enumerate(ORDER, start=1)}
    others = {frozenset({("user", "ann"), ("client-id", "other")}): {"producer_byte_rate": 9.0}}
    for level, (entity, share) in enumerate(ORDER, start=1):
        assert Limits("producer_byte_rate", others | quotas).find("ann", "app") == Limit(share, level)
        del quotas[frozenset(entity)]
    assert Limits("producer_byte_rate", others).find("ann", "app") is None
    assert not Limits("consumer_byte_rate", others)


def test_client_without_an_id_gets_only_user_quotas() -> None:
    quotas = {frozenset(entity): {"k": float(i)} for i, (entity, _) in enumerate(ORDER, start=1)}
    assert Limits("k", quotas).find("ann", "") == Limit(("ann", ""), 3)
    assert Limits("k", quotas).find("bob", "") == Limit(("bob", ""), 6)
    assert Limits("k", {frozenset({("client-id", None)}): {"k": 1.0}}).find("bob", "") is None


@pytest.mark.parametrize(
    ("name", "found"),
    [("10.0.0.1", "10.0.0.1"), ("localhost", "127.0.0.1"), ("::ffff:10.0.0.1", "10.0.0.1"), ("0:0:0:0:0:0:0:1", "::1")]
    + [(name, None) for name in ("broker", "10.0.0", "")],
)
def test_ip_addresses_are_normalized(name: str, found: str | None) -> None:
    assert canonical_address(name) == found


def test_idle_meters_expire_when_new_clients_arrive() -> None:
    meters: Meters[int, Rate] = Meters(lambda: Rate(Window()))
    for client in range(5000):
        meters.get_or_create(client, client * 100).record(1, client * 100)
    assert len(meters) < 150
    buckets: Meters[int, TokenBucket] = Meters(lambda: TokenBucket(Window()))
    buckets.get_or_create(-1, 0).record(1e6, 5.0, 0)
    for client in range(1000):
        buckets.get_or_create(client, client * 1000).record(1, 5.0, client * 1000)
    assert len(buckets) < 20
    assert buckets.get_or_create(-1, 1_000_000).throttle_ms(5.0, 1_000_000) > 0
