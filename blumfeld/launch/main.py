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

from blumfeld.config import rules, unserved
from blumfeld.launch import interpreter
from blumfeld.launch.errors import StartError, explain, explain_os_error, start_failures
from blumfeld.launch.healthcheck import READY_MESSAGE
from blumfeld.launch.log_limit import LogLimit
from blumfeld.launch.open_files import bound_open_files, raise_open_files
from blumfeld.launch.ready import GREETING, IN_DATA, Ready, ReadyBroker
from blumfeld.launch.shutdown_signals import listen_for_the_end

if TYPE_CHECKING:
    from blumfeld.config.sources import Config
    from blumfeld.launch.console import Console
    from blumfeld.launch.kept_settings import Kept
    from blumfeld.launch.node import Node
    from blumfeld.launch.plan import Plan

_log = logging.getLogger("blumfeld")

EXIT_FAULT = 70
NOBODY: Mapping[str, str] = MappingProxyType({})
WHILE_OFF = {
    "transaction.version": "Transactions work as in Apache Kafka 3.x",
    "group.version": "Consumers with group.protocol=consumer are rejected",
    "share.version": "Share groups are disabled",
    "streams.version": "Kafka Streams applications with group.protocol=streams are rejected",
}
HOW_TO_RAISE = (
    "because the cluster was created with an earlier release. Once all brokers are upgraded, run: "
    "kafka-features.sh --bootstrap-server HOST:PORT upgrade --feature"
)
MIN_IN_SYNC = "min.insync.replicas"
HOW_TO_SET = (
    "The static property applies only to a cluster's first start. To change the value, run: "
    "kafka-configs.sh --bootstrap-server HOST:PORT --alter --entity-type brokers --entity-default "
    "--add-config"
)
ALL_AT_ONCE = (
    "Run `blumfeld features --release 4.3` to preview the upgrade to all features of Apache Kafka 4.3. The "
    "upgrade cannot be undone, and earlier releases cannot open the data afterwards"
)
NICE_FORMAT = "%(asctime)s.%(msecs)03d %(levelname)-7s %(message)s"


def serve(
    plan: Plan,
    node_id: int,
    config: Config,
    *,
    ready_file: str | None = None,
    stop_with_stdin: bool = False,
    clients: Mapping[str, str] = NOBODY,
    plant: Callable[[str], Awaitable[object]] | None = None,
    console: Console | None = None,
    kept: Kept | None = None,
) -> int:
    """Run one node until it is asked to stop, and return the process exit code. Raises StartError.

    Args:
        clients: The client configuration files of a secured cluster, by client type.
        load_seed: Called with the broker's address before readiness is reported. It may raise StartError.
        console: The web console, which is started once the node is serving.
        kept: The settings to save and print once the node is serving and holds its directory locks.
    """
    started = time.monotonic()
    _set_up_logging()
    config = bound_open_files(config, raise_open_files())
    for warning in (*config.warnings, *rules.advice(config), *unserved.advice(config)):
        _log.warning("%s", warning)
    return _run(_serve(plan, node_id, config, ready_file, stop_with_stdin, started, clients, plant, console, kept))


async def _serve(
    plan: Plan,
    node_id: int,
    config: Config,
    ready_file: str | None,
    stop_with_stdin: bool,
    started: float,
    clients: Mapping[str, str],
    plant: Callable[[str], Awaitable[object]] | None,
    console: Console | None,
    kept: Kept | None,
) -> int:
    from blumfeld.launch.formatting import metadata_directory
    from blumfeld.launch.node import Node

    stopping = asyncio.Event()
    faults: list[str] = []

    def on_fault(what: str) -> None:
        faults.append(what)
        stopping.set()

    listen_for_the_end(stopping, stop_with_stdin)
    node = Node(plan, node_id, config, on_fault)
    try:
        is_up = await bring_up(node, stopping)
    except start_failures() as error:
        why = faults[0] if faults else explain(error, metadata_directory(config))
        await take_down(node)
        raise StartError(why) from error
    if not is_up:
        await take_down(node)
        if faults:
            raise StartError(faults[0])
        return 0
    try:
        if kept is not None:
            kept.save()
    except OSError as error:
        await take_down(node)
        raise StartError(f"Cannot save the settings for the next start: {explain_os_error(error)}") from error
    here = ReadyBroker(node_id, os.getpid(), node.host, node.port, node.has_tls)
    if plant is not None:
        try:
            await plant(here.address)
        except StartError:
            await take_down(node)
            raise
    brokers, controllers = ((here,), ()) if node.is_broker else ((), (here,))
    control = {} if node.control is None else {str(node_id): node.control}
    pages = "" if console is None else console.url
    metrics = {} if node.metrics is None else {str(node_id): node.metrics}
    ready = Ready(
        node.cluster_id,
        brokers,
        controllers=controllers,
        clients=clients,
        control=control,
        console=pages,
        metrics=metrics,
    )
    if console is not None:
        console.start(ready)
    _greet(
        here, node, config, time.monotonic() - started, clients, pages, kept
    )  # print before writing the ready file, so that the output is complete when the file appears
    beside_data = os.path.join(config.log_dirs[0], IN_DATA) if config.keeps_data else None
    ready_files = [ready_file] if ready_file else []
    if beside_data is not None:
        with contextlib.suppress(OSError):  # the directory may be offline, which must not fail the start
            Ready.withdraw(beside_data)
            if control:
                ready.write(beside_data)
                ready_files.append(beside_data)
    try:
        if ready_file:
            ready.write(ready_file)
    except OSError as error:
        for file in ready_files:
            ready.take_back(file)
        await take_down(node)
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
        ready.take_back(file)
    is_clean = await take_down(node)
    if faults:
        _log.critical("Stopped after a fatal error: %s", faults[0])
    return 0 if is_clean and not faults else EXIT_FAULT


def _with_current_listener(ready: Ready, node: Node, paths: list[str]) -> Ready:
    """Return `ready` with the broker's current first listener, and write it to `paths` for health checks."""
    ready = replace(ready, brokers=(replace(ready.brokers[0], host=node.host, port=node.port, tls=node.has_tls),))
    for path in paths:
        try:
            ready.write(path)
        except OSError as error:
            _log.warning("Cannot update the ready file: %s", explain_os_error(error))
    return ready


async def bring_up(node: Node, stopping: asyncio.Event) -> bool:
    """Start the node. Return False if a shutdown request or a fatal error interrupted the start."""
    starting, told = asyncio.ensure_future(node.start()), asyncio.ensure_future(stopping.wait())
    await asyncio.wait({starting, told}, return_when=asyncio.FIRST_COMPLETED)
    told.cancel()
    if starting.done():
        starting.result()
        return True
    starting.cancel()
    await asyncio.wait({starting})
    if not starting.cancelled() and (error := starting.exception()) is not None:
        raise error
    return False


async def take_down(node: Node) -> bool:
    """Stop the node and return whether the shutdown was clean. After a disk error, the next start recovers."""
    try:
        await node.stop()
    except OSError as error:
        _log.error("Unclean shutdown: %s", explain_os_error(error))
        return False
    return True


def _greet(
    here: ReadyBroker,
    node: Node,
    config: Config,
    elapsed_s: float,
    clients: Mapping[str, str],
    pages: str,
    kept: Kept | None,
) -> None:
    import blumfeld
    from blumfeld.cluster.controller.settings import SUPPORTED_FEATURES

    where = ", ".join(config.log_dirs) if config.keeps_data else "in memory (lost on exit)"
    topics = "auto-created" if config.bool("auto.create.topics.enable") else "not auto-created"
    address = f"bootstrap  {here.address}" if node.is_broker else f"controller  {here.address}"
    first = f"blumfeld {blumfeld.__version__}  node {here.id}{GREETING}{elapsed_s:.2f} s"
    second = f"  {address}      data  {where}" + (f"      topics  {topics}" if node.is_broker else "")
    second += "".join(f"\n{line}" for line in (kept.describe() if kept else ()))
    if node.is_broker and config.is_given("advertised.listeners"):
        second += f"\n  advertised listeners  {', '.join(node.advertised)}"
    if node.control is not None and node.control.count("/") == len("//"):  # never print a URL that contains the secret
        second += f"\n  control port  {node.control}"
    if pages:
        second += f"\n  console  {pages}"
    if node.metrics is not None:
        second += f"\n  Prometheus metrics  {node.metrics}"
    if clients:
        second += f"\n  client config files  {os.path.dirname(next(iter(clients.values())))}"
    for feature, effect in WHILE_OFF.items():
        if node.may_raise(feature):
            second += f"\n  {effect}, {HOW_TO_RAISE} {feature}={SUPPORTED_FEATURES[feature].high}"
    if node.overruled_min_in_sync is not None:
        second += (
            f"\n  min.insync.replicas is {node.overruled_min_in_sync} in this cluster, not {config.text(MIN_IN_SYNC)}."
            f" {HOW_TO_SET} {MIN_IN_SYNC}={config.text(MIN_IN_SYNC)}"
        )
    if node.may_raise("metadata.version"):
        second += f"\n  {ALL_AT_ONCE}"
    if message := os.environ.get(READY_MESSAGE):
        second += "\n" + message.replace("{node_id}", str(here.id))
    try:
        print(f"{first}\n{second}", flush=True)  # noqa: T201  print also works if sys.stdout is None
    except OSError:  # A closed stdout must not stop the broker or fail the flush at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _set_up_logging() -> None:
    level = os.environ.get("BLUMFELD_LOG", "WARNING").upper()
    logging.basicConfig(level=level, format=NICE_FORMAT, datefmt="%Y-%m-%d %H:%M:%S", stream=sys.stderr)
    if "BLUMFELD_LOG" not in os.environ:  # elections and ISR changes are routine, but operators need to see them
        logging.getLogger("blumfeld.cluster.controller.events").setLevel(logging.INFO)
    for handler in logging.getLogger().handlers:
        handler.addFilter(LogLimit())


def _run(main: Coroutine[Any, Any, int]) -> int:
    try:
        from uvloop import run
    except ImportError:
        from asyncio import run
    try:
        return int(run(main))
    finally:  # closing the loop removed its signal handlers, and the shutdown is complete
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
