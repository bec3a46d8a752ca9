"""The steps from a data directory and options to a saved cluster plan, shared by `blumfeld up` and `Cluster`.

Invariant: nothing is written until the directory has passed its checks and none of its nodes is running.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.config.kafka_config import parse_settings
from blumfeld.launch.settings.data_directory_check import check_cluster_directory, check_new_plan
from blumfeld.launch.settings.saved_directories import check_saved_directories, lacks_saved_log_directory
from blumfeld.launch.settings.saved_settings import Settings, without_names
from blumfeld.node.plan import HIGHEST_NODE_ID, HIGHEST_PORT, PLAN_FILE, Plan, PlanError, is_cluster_directory
from blumfeld.node.ports import free_port

if TYPE_CHECKING:
    from blumfeld.node.cluster_security import ClusterSecurity


class StartOptions(NamedTuple):
    """The command-line options that describe a broker or cluster to start. None means not given."""

    brokers: int | None = None
    port: int | None = None
    data: str | None = None
    profile: str | None = None
    config_file: str | None = None
    settings: tuple[str, ...] = ()
    cluster_id: str | None = None
    security: ClusterSecurity | None = None
    unset: tuple[str, ...] = ()
    """The names of saved settings to remove."""
    grow: bool = False
    default_profile: str | None = None
    """The profile to use if none is given or saved."""
    node_ids: tuple[int, ...] = ()
    """The ID of each broker, if chosen. Set it with `with_brokers`, like `ports`."""
    ports: tuple[int, ...] = ()

    def with_brokers(self, node_ids: Sequence[int], ports: Sequence[int]) -> StartOptions:
        """Return these options with the ID and the port of each broker. Either list may be empty.

        The lists imply `brokers` and `port`. Raises PlanError if they are invalid or contradict another option.
        """
        brokers = self.brokers or len(node_ids) or len(ports) or None
        for noun, numbers, lowest, highest in (
            ("node ID", node_ids, 0, HIGHEST_NODE_ID),
            ("port", ports, 1, HIGHEST_PORT),
        ):
            if numbers and len(numbers) != brokers:
                raise PlanError(f"Got {len(numbers)} {noun}(s) for {brokers} broker(s): give one for each broker")
            for number in numbers:
                if not lowest <= number <= highest:
                    raise PlanError(f"The {noun} {number} is out of range: use {lowest} to {highest}")
                if numbers.count(number) > 1:
                    raise PlanError(f"The {noun} {number} is listed twice: give each broker its own")
        if ports and self.port:
            raise PlanError("Both a first port and a list of ports are given: remove one of them")
        if ports and "listeners" in parse_settings(self.settings):
            raise PlanError("Both the `listeners` property and a list of ports are given: remove one of them")
        port = ports[0] if ports else self.port
        return self._replace(brokers=brokers, port=port, node_ids=tuple(node_ids), ports=tuple(ports))

    @property
    def adds_brokers(self) -> bool:
        """Whether these options would grow a single broker into a cluster."""
        return self.grow and (self.brokers or 1) > 1

    @property
    def changes(self) -> Settings:
        """The changes that these options make to the saved settings."""
        path = self.config_file and os.path.abspath(self.config_file)
        return Settings(self.profile, path, self.settings, self.unset)


def inherited_settings(saved: Settings, request: StartOptions, directory: str) -> Settings:
    """Return the settings saved by earlier starts that the current command line does not replace.

    Raises PlanError if the saved `--config` path no longer exists.
    """
    inherited = saved.without(request.changes)
    inherited.check_config_file(directory)
    if (request.brokers or 1) > 1:  # a single broker that grows into a cluster may have saved its ID
        inherited = inherited._replace(values=without_names(("node.id", "broker.id"), inherited.values))
    return inherited


def plan_cluster(
    request: StartOptions,
    cluster_directory: str | None,
    inherited: Settings,
    *,
    node_id: int | None = None,
    pick: Callable[[str, set[int]], int] = free_port,
    checks_data: bool = True,
) -> Plan:
    """Check `cluster_directory`, and return the plan of its cluster with `request` and `inherited` applied.

    If `cluster_directory` has no cluster or is None, plan a new one. `node_id` is the `node.id` property, which
    chooses the ID of a single new broker. `pick` returns a free port. `checks_data` refuses a single node whose saved
    directories have lost their data. Raises PlanError and OSError.
    """
    if cluster_directory is not None:
        check_cluster_directory(cluster_directory)
    if checks_data and (saved := Plan.find(cluster_directory)) is not None:
        check_saved_directories(saved, request.changes, prefers_own=False, grows=request.adds_brokers)
    settings = inherited.updated_with(request.changes)
    node_ids = request.node_ids
    is_new = cluster_directory is None or not is_cluster_directory(cluster_directory)
    if is_new and not node_ids and node_id is not None and (request.brokers or 1) == 1:
        node_ids = (node_id,)
    plan = Plan.create(
        brokers=request.brokers,
        port=request.port or 0,
        data=cluster_directory,
        profile=settings.profile or request.default_profile or "dev",
        settings=settings.values,
        grow=request.grow,
        cluster_id=request.cluster_id,
        node_ids=node_ids,
        ports=request.ports,
        pick=pick,
    )
    if cluster_directory is not None and not is_cluster_directory(cluster_directory):
        check_new_plan(plan, cluster_directory)
    directory = plan.security_directory if request.security is None else request.security.directory
    return replace(plan, config_file=settings.config_file or None, security_directory=directory)


@contextmanager
def saved_plan(
    plan: Plan, cluster_directory: str | None, security: ClusterSecurity | None, *failures: type[Exception]
) -> Iterator[None]:
    """Save `plan` in `cluster_directory` and save the security files, for a start that runs in the `with` block.

    If the block raises one of `failures`, the previous `cluster.json` is restored. Otherwise a setting that made one
    start fail would make every later start fail. The file is not restored if `plan` adds nodes or enables security,
    because the metadata may already depend on that change.

    Raises PlanError if one of the cluster's nodes is running, and OSError.
    """
    before = Plan.find(cluster_directory)
    if cluster_directory is not None:
        plan.save_in(cluster_directory)
    try:
        if security is not None:
            security.save()
        yield
    except failures:
        if (
            cluster_directory
            and before
            and (len(before.nodes), bool(before.security_directory)) == (len(plan.nodes), bool(plan.security_directory))
        ):
            with suppress(PlanError, OSError):  # another process runs there, or the disk caused the failure
                before.save_in(cluster_directory)
        elif cluster_directory and not before and len(plan.nodes) == 1 and lacks_saved_log_directory(plan):
            with suppress(OSError):  # the next start would report the loss of data that never existed
                os.remove(os.path.join(cluster_directory, PLAN_FILE))
        raise
