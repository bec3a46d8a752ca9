"""The process of one node: event loop, signals, logging, readiness and exit code.

SIGTERM and SIGINT cause a clean shutdown with exit code 0. So does the end of standard input with `--stop-with-stdin`.
Further SIGTERMs are ignored, because `timeout` and some supervisors signal both the process and its group. A second
Ctrl-C exits immediately.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from blumfeld.config import rules, unsupported
from blumfeld.env.platform import system
from blumfeld.launch import interpreter
from blumfeld.launch.healthcheck import READY_MESSAGE
from blumfeld.launch.log_limit import LogRateLimiter
from blumfeld.launch.open_files import bound_open_files, raise_open_files
from blumfeld.launch.shutdown_signals import install_shutdown_handlers
from blumfeld.node.errors import StartError, explain_os_error, explain_start_error, start_failures
from blumfeld.node.ready_file import BANNER_MARKER, DATA_READY_FILE, Ready, ReadyBroker

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
    from blumfeld.launch.console import ConsoleProcess
    from blumfeld.launch.kept_settings import SavedSettings
    from blumfeld.launch.registry import RegistryProcess
    from blumfeld.node.plan import Plan
    from blumfeld.node.server import Node

_log = logging.getLogger("blumfeld")

EXIT_FAULT = 70
NO_CLIENT_FILES: Mapping[str, str] = MappingProxyType({})
DISABLED_FEATURE_EFFECTS = {
    "transaction.version": "Transactions work as in Apache Kafka 3.x",
    "group.version": "Consumers with group.protocol=consumer are rejected",
    "share.version": "Share groups are disabled",
    "streams.version": "Kafka Streams applications with group.protocol=streams are rejected",
}
FEATURE_UPGRADE_HINT = (
    "because the cluster was created with an earlier release. Once all brokers are upgraded, run: "
    "kafka-features.sh --bootstrap-server HOST:PORT upgrade --feature"
)
MIN_IN_SYNC = "min.insync.replicas"
MIN_ISR_HINT = (
    "The value in the broker configuration is used only when a cluster first starts. To change the value, run: "
    "kafka-configs.sh --bootstrap-server HOST:PORT --alter --entity-type brokers --entity-default "
    "--add-config"
)
RELEASE_UPGRADE_HINT = (
    "Run `blumfeld features --release 4.3` to preview the upgrade to all features of Apache Kafka 4.3. The "
    "upgrade cannot be undone, and earlier releases cannot open the data afterwards"
)
LOG_FORMAT = "%(asctime)s.%(msecs)03d %(levelname)-7s %(message)s"


def serve(
    plan: Plan,
    node_id: int,
    config: Config,
    *,
    ready_file: str | None = None,
    stop_with_stdin: bool = False,
    clients: Mapping[str, str] = NO_CLIENT_FILES,
    load_seed: Callable[[str], Awaitable[object]] | None = None,
    console: ConsoleProcess | None = None,
    registry: RegistryProcess | None = None,
    kept: SavedSettings | None = None,
) -> int:
    """Run one node until it is asked to stop, and return the process exit code. Raises StartError.

    Args:
        clients: The client configuration files of a secured cluster, by client type.
        load_seed: Called with the broker's address before readiness is reported. It may raise StartError.
        console: The web console, which is started once the node is serving.
        registry: The schema registry, which is ready before the seed is loaded.
        kept: The settings to save and print once the node is serving and holds its directory locks.
    """
    started = time.monotonic()
    _set_up_logging()
    config = bound_open_files(config, raise_open_files())
    ineffective = unsupported.config_warnings(config, has_drives=system.HAS_DRIVES)
    for warning in (*config.warnings, *rules.config_warnings(config), *ineffective):
        _log.warning("%s", warning)
    return _run(
        _serve(plan, node_id, config, ready_file, stop_with_stdin, started, clients, load_seed, console, registry, kept)
    )


async def _serve(
    plan: Plan,
    node_id: int,
    config: Config,
    ready_file: str | None,
    stop_with_stdin: bool,
    started: float,
    clients: Mapping[str, str],
    load_seed: Callable[[str], Awaitable[object]] | None,
    console: ConsoleProcess | None,
    registry: RegistryProcess | None,
    kept: SavedSettings | None,
) -> int:
    from blumfeld.node.formatting import metadata_directory
    from blumfeld.node.server import Node

    stopping = asyncio.Event()
    faults: list[str] = []

    def on_fault(reason: str) -> None:
        faults.append(reason)
        stopping.set()

    install_shutdown_handlers(stopping, stop_with_stdin)
    node = Node(plan, node_id, config, on_fault)
    try:
        is_up = await start_node(node, stopping)
    except start_failures() as error:
        message = faults[0] if faults else explain_start_error(error, metadata_directory(config))
        await stop_node(node)
        raise StartError(message) from error
    if not is_up:
        await stop_node(node)
        if faults:
            raise StartError(faults[0])
        return 0
    try:
        if kept is not None:
            kept.save()
    except OSError as error:
        await stop_node(node)
        raise StartError(f"Cannot save the settings for the next start: {explain_os_error(error)}") from error
    local_node = ReadyBroker(node_id, os.getpid(), node.host, node.port, node.has_tls)
    try:
        if registry is not None:
            await _start_registry(registry, local_node.address if node.is_broker else "", stopping)
        if load_seed is not None and not stopping.is_set():
            await load_seed(local_node.address)
    except StartError:
        await stop_node(node)
        raise
    brokers, controllers = ((local_node,), ()) if node.is_broker else ((), (local_node,))
    control = {} if node.control is None else {str(node_id): node.control}
    console_url = "" if console is None else console.url
    metrics = {} if node.metrics is None else {str(node_id): node.metrics}
    ready = Ready(
        node.cluster_id,
        brokers,
        controllers=controllers,
        clients=clients,
        control=control,
        console=console_url,
        metrics=metrics,
        registry="" if registry is None else registry.url,
        registry_credentials="" if registry is None else registry.credentials_file,
    )
    if console is not None:
        console.start(ready)
    _print_banner(
        local_node, node, config, time.monotonic() - started, ready, kept
    )  # print before writing the ready file, so that the output is complete when the file appears
    data_ready_file = os.path.join(config.log_dirs[0], DATA_READY_FILE) if config.keeps_data else None
    ready_files = [ready_file] if ready_file else []
    if data_ready_file is not None:
        with contextlib.suppress(OSError):  # the directory may be offline, which must not fail the start
            Ready.remove_stale(data_ready_file)
            if control:
                ready.write(data_ready_file)
                ready_files.append(data_ready_file)
    try:
        if ready_file:
            ready.write(ready_file)
    except OSError as error:
        for file in ready_files:
            ready.remove_if_unchanged(file)
        await stop_node(node)
        raise StartError(explain_os_error(error)) from error

    def on_listeners_changed() -> None:
        nonlocal ready
        if not stopping.is_set():
            ready = _with_current_listener(ready, node, ready_files)

    if node.broker is not None:
        node.broker.on_listeners_changed = on_listeners_changed
    interpreter.resume()
    await stopping.wait()
    for file in ready_files:
        ready.remove_if_unchanged(file)
    is_clean = await stop_node(node)
    if faults:
        _log.critical("Stopped after a fatal error: %s", faults[0])
    return 0 if is_clean and not faults else EXIT_FAULT


async def _start_registry(registry: RegistryProcess, address: str, stopping: asyncio.Event) -> None:
    """Start the registry and wait until it is ready or a shutdown is requested. Raises StartError."""
    from blumfeld.launch.registry import POLL_S

    registry.start(address)
    while not stopping.is_set() and not registry.is_ready():  # noqa: ASYNC110  the signal is a file
        await asyncio.sleep(POLL_S)


def _with_current_listener(ready: Ready, node: Node, paths: list[str]) -> Ready:
    """Write the current address of the broker's first listener to the ready files at `paths`, for health checks.

    A ready file is the JSON file in which a running node publishes its address. `ready` is the previous content, and
    the updated content is returned.
    """
    ready = replace(ready, brokers=(replace(ready.brokers[0], host=node.host, port=node.port, tls=node.has_tls),))
    for path in paths:
        try:
            ready.write(path)
        except OSError as error:
            _log.warning("Cannot update the ready file: %s", explain_os_error(error))
    return ready


async def start_node(node: Node, stopping: asyncio.Event) -> bool:
    """Start the node. Return False if a shutdown request or a fatal error interrupted the start."""
    starting, stop_requested = asyncio.ensure_future(node.start()), asyncio.ensure_future(stopping.wait())
    await asyncio.wait({starting, stop_requested}, return_when=asyncio.FIRST_COMPLETED)
    stop_requested.cancel()
    if starting.done():
        starting.result()
        return True
    starting.cancel()
    await asyncio.wait({starting})
    if not starting.cancelled() and (error := starting.exception()) is not None:
        raise error
    return False


async def stop_node(node: Node) -> bool:
    """Stop the node and return whether the shutdown was clean. A disk error is logged, not raised."""
    try:
        await node.stop()
    except OSError as error:
        _log.error("Unclean shutdown: %s", explain_os_error(error))
        return False
    return True


def _print_banner(
    local_node: ReadyBroker,
    node: Node,
    config: Config,
    elapsed_s: float,
    ready: Ready,
    kept: SavedSettings | None,
) -> None:
    import blumfeld
    from blumfeld.cluster.controller.settings import SUPPORTED_FEATURES

    location = ", ".join(config.log_dirs) if config.keeps_data else "in memory (lost on exit)"
    topics = "auto-created" if config.bool("auto.create.topics.enable") else "not auto-created"
    address = f"bootstrap  {local_node.address}" if node.is_broker else f"controller  {local_node.address}"
    title = f"blumfeld {blumfeld.__version__}  node {local_node.id}{BANNER_MARKER}{elapsed_s:.2f} s"
    details = f"  {address}      data  {location}" + (f"      topics  {topics}" if node.is_broker else "")
    details += "".join(f"\n{line}" for line in (kept.describe() if kept else ()))
    if node.is_broker and config.is_given("advertised.listeners"):
        details += f"\n  advertised listeners  {', '.join(node.advertised)}"
    if node.control is not None and node.control.count("/") == len("//"):  # never print a URL that contains the secret
        details += f"\n  control port  {node.control}"
    if ready.console:
        details += f"\n  console  {ready.console}"
    details += ready.describe_registry()
    if node.metrics is not None:
        details += f"\n  Prometheus metrics  {node.metrics}"
    if ready.clients:
        details += f"\n  client config files  {os.path.dirname(next(iter(ready.clients.values())))}"
    for feature, effect in DISABLED_FEATURE_EFFECTS.items():
        if node.can_upgrade(feature):
            details += f"\n  {effect}, {FEATURE_UPGRADE_HINT} {feature}={SUPPORTED_FEATURES[feature].high}"
    if node.overriding_min_isr is not None:
        details += (
            f"\n  min.insync.replicas is {node.overriding_min_isr} in this cluster, not {config.text(MIN_IN_SYNC)}."
            f" {MIN_ISR_HINT} {MIN_IN_SYNC}={config.text(MIN_IN_SYNC)}"
        )
    if node.can_upgrade("metadata.version"):
        details += f"\n  {RELEASE_UPGRADE_HINT}"
    if message := os.environ.get(READY_MESSAGE):
        details += "\n" + message.replace("{node_id}", str(local_node.id))
    try:
        print(f"{title}\n{details}", flush=True)  # noqa: T201  print also works if sys.stdout is None
    except OSError:  # A closed stdout must not stop the broker or fail the flush at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _set_up_logging() -> None:
    level = os.environ.get("BLUMFELD_LOG", "WARNING").upper()
    logging.basicConfig(level=level, format=LOG_FORMAT, datefmt="%Y-%m-%d %H:%M:%S", stream=sys.stderr)
    if "BLUMFELD_LOG" not in os.environ:  # elections and ISR changes are routine, but operators need to see them
        logging.getLogger("blumfeld.cluster.controller.events").setLevel(logging.INFO)
    for handler in logging.getLogger().handlers:
        handler.addFilter(LogRateLimiter())


def _run(main: Coroutine[Any, Any, int]) -> int:
    try:
        return system.run_server(main)
    finally:  # closing the loop removed its signal handlers, and the shutdown is complete
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
