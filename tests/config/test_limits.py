"""Each limit on a numeric config accepts the value at its boundary and rejects the next, wherever a value can enter."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import count, permutations

import pytest

from blumfeld.broker.dynamic_config.validation import validate_broker_configs
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.config.listeners import parse_bootstrap, parse_listeners, parse_voters
from blumfeld.config.options import BROKER_OPTIONS
from blumfeld.config.rules import check_rules, config_warnings
from blumfeld.config.topics import internal_segment_bytes, topic_config
from blumfeld.config.unsupported import config_warnings as startup_warnings
from blumfeld.config.values import Between, ConfigError, Dynamic
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve
from blumfeld.protocol.errors import ErrorCode
from tests.cluster.controller.harness import Controller
from tests.cluster.controller.requests import BROKER, CLIENT_METRICS, DELETE, GROUP, SET, TOPIC, change
from tests.config.limits import (
    BITS,
    MIB,
    ORDERS,
    RANGES,
    RULES,
    TABLES,
    Case,
    Values,
    range_cases,
    rule_cases,
    texts,
)
from tests.config.record_ranges import RECORDING, ranges_of, start_kafka
from tests.config.samples import NODE

RESOURCE_TYPES = {"topic": TOPIC, "group": GROUP}


def config_of(properties: Values) -> Config:
    return Config([Layer("test", texts(properties))])


def passes(check: Callable[[], object]) -> bool:
    try:
        check()
    except ConfigError:
        return False
    return True


def assert_as_modelled(results: Iterable[tuple[Case, bool]]) -> None:
    """Compare whether each case was accepted with the model."""
    results = list(results)
    assert {is_accepted for _, is_accepted in results} == {True, False}
    wrong = [
        f"{case} was accepted in spite of {case.violations}" if is_accepted else f"{case} was rejected"
        for case, is_accepted in results
        if is_accepted != case.is_valid
    ]
    assert not wrong, "\n".join(wrong[:10])


def alter(controller: Controller, kind: int, name: str, values: Values) -> bool:
    code, message = change(controller, kind, name, *((key, SET, text) for key, text in texts(values).items()))
    assert code in (ErrorCode.NONE, ErrorCode.INVALID_CONFIG), message
    return code is ErrorCode.NONE


def with_controllers(cases: Iterable[Case]) -> Iterator[tuple[Case, Controller]]:
    """Pair each case with a controller that has the case's broker properties."""
    controllers: dict[str, Controller] = {}
    for case in cases:
        if (key := repr(case.broker)) not in controllers:
            controllers[key] = Controller(texts(case.broker)).with_brokers(1)
        yield case, controllers[key]


@pytest.mark.parametrize("scope", TABLES)
def test_the_tables_have_the_recorded_ranges(scope: str) -> None:
    """A new numeric config needs a line in the recording, or in OWN_RANGES."""
    numeric = {name: option for name, option in TABLES[scope].items() if option.type.name in (*BITS, "DOUBLE")}
    assert {name: (option.type.name, *(option.valid or Between())) for name, option in numeric.items()} == RANGES[scope]


@pytest.mark.parametrize("scope", TABLES)
def test_each_rule_alone_decides_a_case(scope: str) -> None:
    deciding = [found[0] for case in rule_cases(scope) if len(found := case.violations) == 1]
    assert [rule for rule in ORDERS[scope] + (RULES if scope == "broker" else []) if rule not in deciding] == []


@pytest.mark.slow
def test_a_broker_property_is_limited_to_its_range() -> None:
    assert_as_modelled(
        (case, passes(lambda case=case: check_rules(config_of(case.broker)))) for case in range_cases("broker")
    )


@pytest.mark.slow
def test_a_broker_starts_only_if_the_rules_between_properties_hold() -> None:
    def starts(case: Case) -> bool:
        settings = tuple(f"{name}={value}" for name, value in case.broker.items())
        return passes(lambda: resolve(StartOptions(profile="none", settings=settings), {}, dry=True))

    assert_as_modelled((case, starts(case)) for case in rule_cases("broker"))


def dynamic_changes() -> Iterator[tuple[Case, Config, dict[str, str]]]:
    """Split each case into a valid static configuration and a change of one dynamic property, or of all."""
    for case in range_cases("broker") + rule_cases("broker"):
        dynamic = [name for name in case.broker if BROKER_OPTIONS[name].dynamic is not Dynamic.READ_ONLY]
        for changed in [[name] for name in dynamic] + [dynamic] * (len(dynamic) > 1):
            static = {name: value for name, value in case.broker.items() if name not in changed}
            if Case("broker", static).is_valid:
                yield case, config_of(static), texts({name: case.broker[name] for name in changed})


@pytest.mark.slow
def test_a_dynamic_broker_config_is_accepted_and_applied_only_within_the_limits() -> None:
    accepted, applied = [], []
    for number, (case, static, changed) in enumerate(dynamic_changes()):
        accepted.append((case, validate_broker_configs(static, changed, per_broker=True) is None))
        config = static.with_dynamic(*((changed, {}) if number % 2 else ({}, changed)))
        applied.append((case, all(config.origin(name).startswith("dynamic") for name in changed)))
    assert_as_modelled(accepted)
    assert_as_modelled(applied)


@pytest.mark.slow
@pytest.mark.parametrize("scope", RESOURCE_TYPES)
def test_a_topic_or_group_config_is_changed_only_within_the_limits(scope: str) -> None:
    results = []
    for number, (case, controller) in enumerate(with_controllers(range_cases(scope) + rule_cases(scope))):
        if scope == "topic":
            code = controller.create(f"name-{number}", 1, 1, configs=texts(case.own)).error_code
            results.append((case, code == ErrorCode.NONE))
            if code != ErrorCode.NONE:
                controller.with_topic(f"name-{number}", 1, 1)
        results.append((case, alter(controller, RESOURCE_TYPES[scope], f"name-{number}", case.own)))
    assert_as_modelled(results)


@pytest.mark.parametrize("scope", RESOURCE_TYPES)
def test_a_rule_also_covers_the_value_that_an_earlier_request_has_set(scope: str) -> None:
    results, kind, names = [], RESOURCE_TYPES[scope], map("name-{}".format, count())
    for case, controller in with_controllers(case for case in rule_cases(scope) if len(case.own) == 2):
        for first, second in permutations(case.own):
            name, alone = next(names), case._replace(own={first: case.own[first]})
            if scope == "topic":
                controller.with_topic(name, 1, 1)
            if alone.is_valid:
                assert alter(controller, kind, name, alone.own)
                results.append((case, alter(controller, kind, name, {second: case.own[second]})))
            elif case.is_valid:
                assert alter(controller, kind, name, case.own)
                results.append((alone, change(controller, kind, name, (second, DELETE, None))[0] is ErrorCode.NONE))
    assert_as_modelled(results)


@pytest.mark.slow
def test_a_topic_is_compared_with_the_dynamic_default_of_the_cluster() -> None:
    results = []
    for case in rule_cases("topic"):
        controller = Controller().with_brokers(1).with_topic("orders", 1, 1)
        assert alter(controller, BROKER, "", case.broker)
        results.append((case, alter(controller, TOPIC, "orders", case.own)))
    assert_as_modelled(results)


def test_a_stored_topic_config_is_applied_only_within_its_range() -> None:
    config = Config()
    for name, limits in RANGES["topic"].items():
        default = topic_config(config)[name]
        for value in limits.probes():
            assert topic_config(config, {name: str(value)})[name] == (value if limits.allows(value) else default), name


@pytest.mark.parametrize(("interval_ms", "is_valid"), [(99, False), (100, True), (3_600_000, True), (3_600_001, False)])
def test_the_push_interval_of_client_metrics_is_limited(interval_ms: int, is_valid: bool) -> None:
    code, _ = change(Controller(), CLIENT_METRICS, "all", ("interval.ms", SET, str(interval_ms)))
    assert code is (ErrorCode.NONE if is_valid else ErrorCode.INVALID_REQUEST)


def test_the_length_of_a_value_is_limited() -> None:
    accepted = [alter(Controller(), BROKER, "", {"note": "x" * length}) for length in (32_767, 32_768)]
    assert accepted == [True, False]


@pytest.mark.parametrize(
    ("name", "form", "parse"),
    [
        ("listeners", "PLAINTEXT://h:{}", parse_listeners),
        ("advertised.listeners", "PLAINTEXT://h:{}", parse_listeners),
        ("controller.quorum.voters", "1@h:{}", parse_voters),
        ("controller.quorum.bootstrap.servers", "h:{}", parse_bootstrap),
    ],
)
def test_the_port_of_an_address_is_limited(name: str, form: str, parse: Callable[[Config], object]) -> None:
    configs = [config_of({name: form.format(port)}) for port in (-1, 1, 65_535, 65_536)]
    assert [passes(lambda config=config: parse(config)) for config in configs] == [False, True, True, False]


def test_a_heartbeat_interval_above_half_of_the_session_causes_a_warning() -> None:
    configs = [config_of({"broker.heartbeat.interval.ms": 50, "broker.session.timeout.ms": ms}) for ms in (99, 100)]
    assert [len(list(config_warnings(config))) for config in configs] == [1, 0]


@pytest.mark.parametrize("topic", ["offsets.topic", "share.coordinator.state.topic", "transaction.state.log"])
def test_the_segments_of_an_internal_topic_are_raised_to_the_minimum_with_a_warning(topic: str) -> None:
    name = f"{topic}.segment.bytes"
    configs = [config_of({name: size}) for size in (MIB - 1, MIB, MIB + 1)]
    assert [int(internal_segment_bytes(config, name)) for config in configs] == [MIB, MIB, MIB + 1]
    assert [any(name in text for text in startup_warnings(config)) for config in configs] == [True, False, False]


@pytest.mark.java
def test_the_model_agrees_with_apache_kafka() -> None:
    with start_kafka() as kafka:
        assert ranges_of(kafka) == RECORDING.read_text(), "Run: python -m tests.config.record_ranges"
        assert_as_modelled(
            (case, kafka.ask(scope, NODE | texts(case.broker), texts(case.own)) is None)
            for scope in TABLES
            for case in rule_cases(scope)
        )
