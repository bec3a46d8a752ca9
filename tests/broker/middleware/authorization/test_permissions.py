"""Checks every version of every API against Apache Kafka's rules in `rules.py`.

A request is sent with each subset of the permissions that its rule names: once with no other permission, and once with
all others. A missing, additional or different check changes one of these results. The latest version is also sent with
each operation on each of the rule's resources, which covers the implied operations.
"""

import asyncio
from itertools import combinations, product
from typing import NamedTuple
from uuid import uuid4

import pytest

from blumfeld.broker.api_table import SERVED
from blumfeld.broker.controller_apis import controller_table
from blumfeld.cluster.controller.api_table import CONTROLLER_APIS
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.security.acls import Operation
from tests.broker.middleware.authorization.rules import BROKER, CONTROLLER, NEVER, all_rules
from tests.broker.middleware.authorization.state import JOIN, PUBLIC, acl, among_public, populate, results_for
from tests.helpers.simulated_broker import ADMIN, SETTLE_S, errors_in, simulated_broker

PROPERTIES = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": f"User:{ADMIN};User:ANONYMOUS",
    "delegation.token.secret.key": "secret",
}
APIS = {BROKER: SERVED, CONTROLLER: controller_table()}
RULES = all_rules(lambda name: [name])
BATCHED_RULES = [
    rule for rule, single in zip(all_rules(among_public), RULES, strict=True) if rule.fields != single.fields
]

# From Kafka's AclEntry and StandardAuthorizerData.
OPERATIONS = {
    "topic": ("READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"),
    "group": ("READ", "DELETE", "DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"),
    "cluster": (
        "CREATE",
        "ALTER",
        "DESCRIBE",
        "CLUSTER_ACTION",
        "DESCRIBE_CONFIGS",
        "ALTER_CONFIGS",
        "IDEMPOTENT_WRITE",
    ),
    "transactional_id": ("WRITE", "DESCRIBE", "TWO_PHASE_COMMIT"),
    "delegation_token": ("DESCRIBE",),
    "user": ("CREATE_TOKENS", "DESCRIBE_TOKENS"),
}
IMPLIED_BY = {"DESCRIBE": ("READ", "WRITE", "DELETE", "ALTER"), "DESCRIBE_CONFIGS": ("ALTER_CONFIGS",)}
DENIALS = {
    "topic": ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    "group": ErrorCode.GROUP_AUTHORIZATION_FAILED,
    "cluster": ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    "transactional_id": ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    "user": ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED,
}
EVERYTHING = tuple("ALL cluster" if kind == "cluster" else f"ALL {kind} *" for kind in OPERATIONS)
ALL_PUBLIC = tuple(f"ALL {kind} {PUBLIC}" for kind in ("topic", "group", "transactional_id"))


class Acls(NamedTuple):
    """The ACLs of one user."""

    allowed: tuple[str, ...]
    denied: tuple[str, ...] = ()

    def meet(self, requirement):
        return requirement != NEVER and any(map(self._permit, requirement.split(" or ")))

    def _permit(self, permission):
        operation, resource = permission.split(" ", 1)
        sufficient = (f"{other} {resource}" for other in (operation, "ALL", *IMPLIED_BY.get(operation, ())))
        is_allowed = self.allowed == EVERYTHING or any(each in self.allowed for each in sufficient)
        return is_allowed and permission not in self.denied


def requirements_of(rule):
    return rule.needs.split(", ") if rule.needs else []


def permissions_of(rule):
    named = {each for requirement in (*requirements_of(rule), *rule.only_with) for each in requirement.split(" or ")}
    return sorted(named - {NEVER} | ({f"DESCRIBE {rule.reports}"} if rule.reports else set()))


def subsets(rule):
    """Yield ACLs for each subset of a rule's permissions. They deny the rest, which might otherwise be implied."""
    permissions = permissions_of(rule)
    for size in range(len(permissions) + 1):
        for allowed in combinations(permissions, size):
            yield Acls(allowed, tuple(each for each in permissions if each not in allowed))


def subsets_with_and_without_others(rule):
    return [acls for subset in subsets(rule) for acls in (subset, Acls(EVERYTHING, subset.denied))]


def single_operations(rule):
    """Yield ACLs with one operation on one of a rule's resources, and the rule's permissions on the others."""
    resources = {permission: permission.split(" ", 1)[1] for permission in permissions_of(rule)}
    for resource in dict.fromkeys(resources.values()):
        others = [permission for permission, other in resources.items() if other != resource]
        for operation in ("ALL", *OPERATIONS[resource.split()[0]]):
            yield Acls((*others, f"{operation} {resource}"))


def served_versions(key, listener):
    api = APIS[listener].get(key)
    return range(max(api.first_version, request_class(key).VERSIONS.low), api.last_version + 1) if api else ()


def versions_of(rule, listener):
    return [version for version in served_versions(rule.key, listener) if rule.since <= version <= rule.until]


def cases(rules, listeners=(BROKER, CONTROLLER)):
    return [
        pytest.param(rule, listener, id=f"{rule.key.name} {rule.case or 'default'} on {listener}")
        for rule, listener in product(rules, listeners)
        if listener in rule.listeners and rule.key in APIS[listener]
    ]


def denials_in(response):
    return errors_in(response) & set(DENIALS.values())


class Checker:
    def __init__(self, broker):
        self.broker = broker
        self._users = {}

    def check(self, rule, listener, versions, all_acls):
        self.broker.run(self._check_all(rule, listener, versions, list(all_acls)))

    def send(self, acls, key, fields):
        self.broker.run(self._create_users([acls]))
        return self.broker.run(self.broker.send(key, fields, user=self._users[acls]))

    async def _create_users(self, all_acls):
        creations = []
        for acls in all_acls:
            if acls not in self._users:
                user = self._users[acls] = f"user-{len(self._users)}"
                creations += [acl(user, "ALLOW", permission) for permission in acls.allowed]
                creations += [acl(user, "DENY", permission) for permission in acls.denied]
        if creations:
            await self.broker.require(ApiKey.CREATE_ACLS, {"creations": creations})

    async def _check_all(self, rule, listener, versions, all_acls):
        assert versions
        await asyncio.sleep(SETTLE_S)  # Earlier tests may have started writes.
        await self._create_users(all_acls)
        for version, acls in product(versions, all_acls):
            try:
                await self._check_one(rule, listener, version, acls)
            except Exception as error:
                error.add_note(f"Version {version} with {acls}. Apache Kafka requires: {rule.needs or 'nothing'}")
                raise

    async def _check_one(self, rule, listener, version, acls):
        more_fields = rule.before and await rule.before(self.broker, version)
        fields, stored = rule.fields | (more_fields or {}), self._stored()
        unmet = next((requirement for requirement in requirements_of(rule) if not acls.meet(requirement)), None)
        sending = self.broker.send(rule.key, fields, version=version, user=self._users[acls], listener=listener)
        if unmet is None:
            self._check_allowed(rule, acls, await sending)
        elif fields.get("acks") == 0:
            with pytest.raises(ProtocolError, match="TOPIC_AUTHORIZATION_FAILED"):
                await sending
            assert self._stored() == stored
        else:
            self._check_denied(rule, unmet, await sending, stored)

    def _check_allowed(self, rule, acls, response):
        assert response is None or not denials_in(response)
        for requirement, was_met in rule.only_with.items():
            assert bool(was_met(self.broker, response)) == acls.meet(requirement), (requirement, response)
        if rule.reports:
            kind, *name = rule.reports.split()
            [result] = results_for(self.broker, response, *name) if name else [response]
            mask = getattr(result, "authorized_operations" if kind == "group" else f"{kind}_authorized_operations")
            reported = {operation.name for operation in Operation if mask >> operation & 1}
            allowed = {operation for operation in OPERATIONS[kind] if acls.meet(f"{operation} {rule.reports}")}
            assert reported == (allowed if "DESCRIBE" in allowed else set())

    def _check_denied(self, rule, unmet, response, stored):
        kind = "topic" if unmet == NEVER else unmet.split(" or ")[-1].split()[1]
        error = rule.error or DENIALS[kind]
        assert denials_in(response) == {error}, response
        first, name, last = among_public(unmet.split()[-1])
        results = [errors_in(result) for result in results_for(self.broker, response, name)]
        if first in repr(rule.fields) and not rule.is_atomic:
            assert results == [{error}]
            for public in (first, last):
                assert [denials_in(result) for result in results_for(self.broker, response, public)] == [set()]
        else:
            assert all(errors == {error} for errors in results)
            assert self._stored() == stored, "a denied request has changed something"

    def _stored(self):
        image = self.broker.components.image
        logs = ("t", "u", "__consumer_offsets", "__transaction_state", "__share_group_state")
        return image.topics, image.configs, image.security, [self.broker.partition(log).log_end_offset for log in logs]


def start_checker(controllers):
    with simulated_broker(PROPERTIES, controllers=controllers) as broker:
        broker.run(populate(broker))
        yield Checker(broker)


@pytest.fixture(scope="module")
def checker():
    yield from start_checker(controllers=0)


@pytest.fixture(scope="module")
def forwarding_checker():
    yield from start_checker(controllers=1)


@pytest.mark.parametrize("listener", APIS)
def test_every_version_of_every_api_has_a_rule(listener):
    served = {(key, version) for key in ApiKey for version in served_versions(key, listener)}
    rules = [rule for rule in RULES if listener in rule.listeners]
    assert {(rule.key, version) for rule in rules for version in versions_of(rule, listener)} == served


@pytest.mark.parametrize(("rule", "listener"), cases(RULES))
def test_request_needs_exactly_the_permissions_that_kafka_requires(checker, rule, listener):
    versions = versions_of(rule, listener)
    checker.check(rule, listener, versions, subsets_with_and_without_others(rule))
    checker.check(rule, listener, versions[-1:], single_operations(rule))


@pytest.mark.parametrize(("rule", "listener"), cases(BATCHED_RULES))
def test_each_resource_in_a_request_is_authorized_separately(checker, rule, listener):
    all_acls = [Acls(subset.allowed + ALL_PUBLIC, subset.denied) for subset in subsets(rule)]
    checker.check(rule, listener, versions_of(rule, listener), all_acls)


@pytest.mark.parametrize(
    ("rule", "listener"),
    cases([rule for rule in RULES if rule.key in CONTROLLER_APIS and CONTROLLER_APIS[rule.key].forwardable], [BROKER]),
)
def test_request_in_an_envelope_is_authorized_as_its_client(forwarding_checker, rule, listener):
    forwarding_checker.check(rule, listener, versions_of(rule, listener)[-1:], subsets(rule))


@pytest.mark.parametrize("operation", OPERATIONS["topic"])
def test_idempotent_producer_needs_write_on_only_one_topic(checker, operation):
    response = checker.send(Acls((f"{operation} topic t",)), ApiKey.INIT_PRODUCER_ID, {"transactional_id": None})
    assert denials_in(response) == (set() if operation == "WRITE" else {DENIALS["cluster"]})


@pytest.mark.parametrize("operation", OPERATIONS["topic"])
def test_regex_subscription_matches_only_topics_that_the_member_may_describe(checker, operation):
    key, acls = ApiKey.CONSUMER_GROUP_HEARTBEAT, Acls(("READ group *", f"{operation} topic t"))
    fields = JOIN | {"group_id": f"regex-{uuid4()}", "subscribed_topic_regex": "t", "topic_partitions": []}
    joined = checker.send(acls, key, fields)
    checker.broker.run(asyncio.sleep(SETTLE_S))
    response = checker.send(acls, key, fields | {"member_epoch": joined.member_epoch})
    assert bool(response.assignment.topic_partitions) == acls.meet("DESCRIBE topic t")


@pytest.mark.parametrize("key", [ApiKey.METADATA, ApiKey.DELETE_TOPICS])
@pytest.mark.parametrize(("operation", "name"), [("DESCRIBE", "t"), ("CREATE", None)])
def test_name_of_a_topic_id_needs_describe(checker, key, operation, name):
    response = checker.send(Acls((f"{operation} topic t",)), key, {"topics": [{"name": None, "topic_id": "t"}]})
    assert [result.name for result in results_for(checker.broker, response, "t")] == [name]


@pytest.mark.parametrize("user", ["owner", "renewer", "requester", "stranger"])
def test_users_of_a_token_see_it_without_acls(checker, user):
    key, broker = ApiKey.DESCRIBE_DELEGATION_TOKEN, checker.broker
    filters = (None, [{"principal_type": "User", "principal_name": user}])
    for version, owners in product(served_versions(key, BROKER), filters):
        response = broker.run(broker.require(key, {"owners": owners}, version=version, user=user))
        assert [token.principal_name for token in response.tokens] == ([] if user == "stranger" else ["owner"])


def test_user_may_name_itself_as_the_owner_of_a_token(checker):
    fields, broker = {"owner_principal_type": "User", "owner_principal_name": "carol"}, checker.broker
    assert broker.run(broker.send(ApiKey.CREATE_DELEGATION_TOKEN, fields, user="carol")).hmac
