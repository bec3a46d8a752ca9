"""UpdateFeatures, controller registration, producer ID allocation and controller activation."""

from __future__ import annotations

import pytest

from blumfeld.cluster.controller.activation import activation_records, feature_records
from blumfeld.cluster.controller.api.update_features import update_features
from blumfeld.cluster.metadata.features import UnsupportedFeature, default_levels
from blumfeld.cluster.metadata.image import EMPTY_IMAGE
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.allocate_producer_ids import AllocateProducerIdsRequest
from blumfeld.protocol.messages.metadata_log import AbortTransactionRecord, ConfigRecord, FeatureLevelRecord
from blumfeld.protocol.messages.update_features import UpdateFeaturesRequest
from tests.cluster.controller.harness import Controller, uuid
from tests.cluster.controller.requests import SAFE, UNSAFE, UPGRADE, register_controller, update


def test_metadata_version_downgrade_is_allowed_only_without_metadata_changes() -> None:
    controller = Controller().with_brokers(1)
    assert update(controller, ("metadata.version", 23, SAFE)) == (ErrorCode.NONE, None)
    assert controller.image.features.metadata_version == 23
    assert update(controller, ("metadata.version", 25, UPGRADE)) == (ErrorCode.NONE, None)
    error, message = update(controller, ("metadata.version", 22, SAFE))
    assert error is ErrorCode.INVALID_UPDATE_VERSION
    assert message == (
        "The update failed for all features since the following feature had an error: Unsupported metadata.version"
        " downgrade from 25 to 22. Refusing to perform the requested downgrade because it might delete metadata"
        " information."
    )
    assert "Unsafe metadata downgrade" in str(update(controller, ("metadata.version", 20, UNSAFE))[1])


def test_metadata_version_4_3_cannot_be_downgraded() -> None:
    controller = Controller().with_brokers(1)
    assert update(controller, ("metadata.version", 29, UPGRADE)) == (ErrorCode.NONE, None)
    assert update(controller, ("metadata.version", 25, SAFE), validate_only=True) == (ErrorCode.NONE, None)
    assert update(controller, ("metadata.version", 30, UPGRADE)) == (ErrorCode.NONE, None)
    for kind in (SAFE, UNSAFE):
        assert "Unsupported metadata.version downgrade from 30 to 29" in str(
            update(controller, ("metadata.version", 29, kind))[1]
        )


def test_feature_requires_its_minimum_metadata_version() -> None:
    eligible = ("eligible.leader.replicas.version", 1, UPGRADE)
    controller = Controller(levels={"metadata.version": 21}).with_brokers(1)
    error, message = update(controller, eligible)
    assert error is ErrorCode.INVALID_UPDATE_VERSION
    assert str(message).endswith(
        "Invalid update version 1 for feature eligible.leader.replicas.version. eligible.leader.replicas.version could"
        " not be set to 1 because it depends on metadata.version level 23"
    )
    assert update(controller, eligible, ("metadata.version", 30, UPGRADE)) == (ErrorCode.NONE, None)
    assert controller.image.features.has_eligible_replicas


REJECTED = {
    "unknown type": (("metadata.version", 24, 7), "The controller does not support the given upgrade type."),
    "negative": (("metadata.version", -1, SAFE), "A feature version cannot be less than 0."),
    "not supported here": (("metadata.version", 34, UPGRADE), "Local controller 9 only supports versions 17-33"),
    "unknown feature": (("test.feature.version", 1, UPGRADE), "Local controller 9 does not support this feature."),
    "downgrade with the upgrade type": (
        ("metadata.version", 24, UPGRADE),
        (
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe"
            " downgrade."
        ),
    ),
    "kraft down": (("kraft.version", 0, SAFE), "Can't downgrade the version of this feature."),
    "not supported there": (("kraft.version", 1, UPGRADE), "Broker 2 does not support this feature."),
}


@pytest.mark.parametrize("case", REJECTED)
def test_invalid_updates_are_rejected(case: str) -> None:
    controller = Controller().with_brokers(1, features={"metadata.version": (7, 30), "kraft.version": (0, 1)})
    if case == "not supported there":
        controller.with_brokers(2)
    change, reason = REJECTED[case]
    error, message = update(controller, change)
    assert error is ErrorCode.INVALID_UPDATE_VERSION
    assert str(message).endswith(f"Invalid update version {change[1]} for feature {change[0]}. {reason}")


def test_downgrade_to_a_newer_version_is_rejected() -> None:
    controller = Controller().with_brokers(1)
    update(controller, ("metadata.version", 24, SAFE))
    assert str(update(controller, ("metadata.version", 25, SAFE))[1]).endswith("Can't downgrade to a newer version.")


def test_removed_controller_blocks_an_upgrade_only_once_it_can_be_unregistered() -> None:
    controller = Controller(voter_ids=(9,), levels={"metadata.version": 30}).with_brokers(1)
    register_controller(controller, 8, (7, 30))
    assert update(controller, ("metadata.version", 33, UPGRADE), ("share.version", 2, UPGRADE))[0] is ErrorCode.NONE
    assert "Controller 8 does not support" in str(update(controller, ("group.version", 1, UPGRADE))[1])


def test_every_voter_must_have_registered() -> None:
    controller = Controller(voter_ids=(8, 9)).with_brokers(1)
    error, message = update(controller, ("metadata.version", 24, SAFE))
    assert error is ErrorCode.INVALID_UPDATE_VERSION
    assert str(message).endswith("controller 8 has not registered, and may not support this feature")
    register_controller(controller, 8, (7, 23))
    assert str(update(controller, ("metadata.version", 24, SAFE))[1]).endswith(
        "Controller 8 only supports versions 7-23"
    )
    register_controller(controller, 8, (7, 30))
    assert update(controller, ("metadata.version", 24, SAFE))[0] is ErrorCode.NONE


def test_a_dry_run_and_an_error_in_one_feature_write_nothing() -> None:
    controller = Controller().with_brokers(1)
    assert update(controller, ("metadata.version", 24, SAFE), validate_only=True)[0] is ErrorCode.NONE
    assert controller.written == []
    assert update(controller, ("metadata.version", 24, SAFE), ("nonsense", 1, UPGRADE))[0] is not ErrorCode.NONE
    assert controller.written == []


def test_version_0_uses_allow_downgrade_and_per_feature_results() -> None:
    controller = Controller().with_brokers(1)
    request = UpdateFeaturesRequest(
        feature_updates=[
            UpdateFeaturesRequest.FeatureUpdate(feature="metadata.version", max_version_level=24, allow_downgrade=True)
        ]
    )
    response = controller.send(request, version=0)
    assert [(r.feature, r.error_code) for r in response.results] == [("metadata.version", ErrorCode.NONE)]
    assert controller.image.features.metadata_version == 24


def test_controller_registration_stores_endpoints() -> None:
    controller = Controller()
    register_controller(controller, 8, (7, 30))
    known = controller.image.cluster.controllers[8]
    assert (known.incarnation_id, known.listeners["CONTROLLER"].port) == (uuid(8), 1)


def test_producer_ids_come_in_blocks_that_never_overlap() -> None:
    controller = Controller().with_brokers(1, 2)
    starts = []
    for broker_id in (1, 2, 1):
        request = AllocateProducerIdsRequest(broker_id=broker_id, broker_epoch=controller.epoch_of(broker_id))
        response = controller.send(request)
        assert (response.error_code, response.producer_id_len) == (ErrorCode.NONE, 1000)
        starts.append(response.producer_id_start)
    assert [start - starts[0] for start in starts] == [0, 1000, 2000]
    stale = controller.send(AllocateProducerIdsRequest(broker_id=1, broker_epoch=0))
    assert stale.error_code == ErrorCode.STALE_BROKER_EPOCH


def test_bootstrap_records_match_apache_kafka_4_4() -> None:
    assert activation_records(EMPTY_IMAGE, in_transaction=False, min_in_sync=2) == [
        FeatureLevelRecord(name="metadata.version", feature_level=33),
        FeatureLevelRecord(name="eligible.leader.replicas.version", feature_level=1),
        FeatureLevelRecord(name="group.version", feature_level=1),
        FeatureLevelRecord(name="share.version", feature_level=2),
        FeatureLevelRecord(name="streams.version", feature_level=1),
        FeatureLevelRecord(name="transaction.version", feature_level=2),
        ConfigRecord(resource_type=4, resource_name="", name="min.insync.replicas", value="2"),
    ]
    said = feature_records(default_levels(25))
    assert activation_records(EMPTY_IMAGE, in_transaction=False, first=said) == [
        FeatureLevelRecord(name="metadata.version", feature_level=25),
        FeatureLevelRecord(name="group.version", feature_level=1),
        FeatureLevelRecord(name="transaction.version", feature_level=2),
    ]
    with pytest.raises(UnsupportedFeature, match=r"metadata.version at level 34, .* supports only levels 17 to 33"):
        activation_records(EMPTY_IMAGE, in_transaction=False, first=feature_records({"metadata.version": 34}))
    assert activation_records(Controller().image, in_transaction=False) == []
    assert isinstance(activation_records(Controller().image, in_transaction=True)[0], AbortTransactionRecord)


def test_every_voter_must_support_a_new_level() -> None:
    controller = Controller(voter_ids=(7, 8, 9)).with_brokers(1)
    upgrade = ("metadata.version", 30, UPGRADE)
    assert "controller 7 has not registered" in str(update(controller, upgrade)[1])
    register_controller(controller, 7, (7, 33))
    register_controller(controller, 8, (7, 29))
    assert "Controller 8 only supports versions 7-29" in str(update(controller, upgrade)[1])


def test_every_bootstrap_level_must_be_supported() -> None:
    first = feature_records({"metadata.version": 25, "group.version": 9})
    with pytest.raises(UnsupportedFeature, match=r"group\.version"):
        activation_records(EMPTY_IMAGE, in_transaction=False, first=first)


def test_kraft_version_is_upgraded_together_with_another_feature() -> None:
    names, kind = ["group.version", "kraft.version"], UpdateFeaturesRequest.FeatureUpdate
    request = UpdateFeaturesRequest(feature_updates=[kind(feature=name, max_version_level=1) for name in names])
    decision = update_features(Controller(kraft_version=0).turn(version=1), request)
    assert decision.upgrades_quorum
    assert [result.feature for result in decision.response.results] == names


def test_an_interrupted_bootstrap_is_aborted_and_repeated() -> None:
    abort, *bootstrap = activation_records(EMPTY_IMAGE, in_transaction=True)
    assert isinstance(abort, AbortTransactionRecord)
    assert bootstrap == activation_records(EMPTY_IMAGE, in_transaction=False)
