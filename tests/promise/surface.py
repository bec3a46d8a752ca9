"""Collect the public interface of the installed code, so that it can be compared with that of a release.

`offers` holds the lines that must stay. `demands` holds the required arguments of each command and call, which must
not grow. `releases.py` stores the result.
"""

from __future__ import annotations

import importlib
import inspect
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from enum import EnumMeta
from pathlib import Path
from typing import Any

import click

from blumfeld import testing
from blumfeld.cli.main import cli
from blumfeld.config.document import variable_of
from blumfeld.config.kafka_config import environment_properties
from blumfeld.config.options import BROKER_OPTIONS, TOPIC_OPTIONS
from blumfeld.config.profiles import PROFILES
from blumfeld.config.values import Members, OneOf
from tests.cli.shell import blumfeld
from tests.promise.cluster_surface import cluster_surface, json_documents, json_keys
from tests.promise.registry_surface import registry_surface

TIMEOUT_S = 60.0
CLUSTER_ID = "the-cluster_of-a-test"
DOCUMENTED_IMPORTS = {
    "blumfeld.client.cluster": ("ClusterClient",),
    "blumfeld.client.groups": ("Summary",),
    "blumfeld.client.producing": ("Message", "Producer"),
    "blumfeld.console.page": ("Page",),
    "blumfeld.console.tables": ("Column", "Table"),
    "blumfeld.console.templating": ("url",),
    "blumfeld.console.texts": ("count", "size", "rate", "span", "moment", "duration", "timestamp"),
    "blumfeld.console.visit": ("Visit",),
}
"""The imports that the documentation's simulation and console examples use."""
DECODER_EXAMPLE = """\
from blumfeld.protocol.decoders import _DecoderSource as D; from blumfeld.protocol.messages.vote import *
d = D(VoteRequest, 2); d.compile(); print(d._source)
"""
LIST_LOGGERS = """\
import contextlib, importlib, logging, pkgutil, blumfeld
for module in pkgutil.walk_packages(blumfeld.__path__, "blumfeld."):
    if not module.name.endswith("__main__"):
        with contextlib.suppress(AssertionError):  # a module for another platform
            importlib.import_module(module.name)
print(*(name for name, logger in logging.root.manager.loggerDict.items() if isinstance(logger, logging.Logger)))
"""
DOCUMENTED_COMMANDS = {
    "python -m blumfeld": ("-m", "blumfeld", "--version"),
    "python -m blumfeld.config.document": ("-m", "blumfeld.config.document"),
    "the decoder example of docs/protocol.md": (
        "-c",
        DECODER_EXAMPLE,
    ),
}


def surface() -> dict[str, Any]:
    """Return the lines of each section as `offers`, and the required arguments of each command or call as `demands`."""
    demands: dict[str, list[str]] = {}
    with tempfile.TemporaryDirectory() as scratch:
        offers = {
            "commands": list(_commands(cli, "blumfeld", demands)),
            "blumfeld.testing": list(_testing(demands)),
            "blumfeld.testing.simulation": list(_simulation(demands)),
            "documented imports": list(_documented_imports(demands)),
            "documented commands": list(_documented_commands()),
            "pytest": list(_plugin(scratch)),
            "properties": list(_properties()),
            "variables": list(_variables()),
            "ready file": list(_ready_file(scratch)),
            "loggers of all modules": list(_all_loggers()),
            "schema registry": list(registry_surface(scratch)),
            **_running(scratch),
            **cluster_surface(scratch, lambda name, value: _returned(name, value, demands), demands),
        }
    return {"offers": {name: sorted(set(lines)) for name, lines in offers.items()}, "demands": demands}


def _commands(command: click.Command, path: str, demands: dict[str, list[str]]) -> Iterator[str]:
    yield path
    context = click.Context(command)
    demands[path] = []
    position = 0
    for parameter in command.params:
        if isinstance(parameter, click.Option):
            if not parameter.hidden:
                yield from _option(path, parameter)
            if parameter.required:
                demands[path].append(parameter.opts[0])
            continue
        position += 1
        if parameter.required:
            demands[path].append(f"<{position}>")
        yield f"{path} <{position}>"
        if parameter.nargs == -1:
            yield f"{path} <{position}…>"
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            inner = command.get_command(context, name)
            assert inner is not None
            yield from _commands(inner, f"{path} {name}", demands)


def _option(path: str, option: click.Option) -> Iterator[str]:
    for name in (*option.opts, *option.secondary_opts):
        yield f"{path} {name}" if option.is_flag else f"{path} {name} VALUE"
        if isinstance(option.type, click.Choice):
            yield from (f"{path} {name} {choice}" for choice in option.type.choices)
    if option.multiple:
        yield f"{path} {option.opts[0]}, again"
    variables = [option.envvar] if isinstance(option.envvar, str) else option.envvar or ()
    yield from (f"{path} {option.opts[0]} from {variable}" for variable in variables)


def _testing(demands: dict[str, list[str]]) -> Iterator[str]:
    for name in testing.__all__:
        yield from _definition(name, getattr(testing, name), demands)


def _simulation(demands: dict[str, list[str]]) -> Iterator[str]:
    from blumfeld.testing import simulation

    for name in simulation.__all__:
        yield from _definition(f"simulation.{name}", getattr(simulation, name), demands)
    universe = simulation.Universe(seed=1)
    try:
        cluster = simulation.SimulatedCluster(universe, brokers=1)
        host = universe.host("client")
        instances = {"Universe": universe, "Host": host, "SimulatedCluster": cluster, "SimulatedNode": cluster.nodes[1]}
        for name, instance in instances.items():
            yield from (f"simulation.{name}.{attribute}" for attribute in filter(_is_public, dir(instance)))
        parts = {"universe.network": universe.network, "host.disk": host.disk, "host.clock": host.clock}
        for name, part in parts.items():
            yield from _returned(name, part, demands)
    finally:
        universe.close()


def _documented_imports(demands: dict[str, list[str]]) -> Iterator[str]:
    for module, names in DOCUMENTED_IMPORTS.items():
        for name in names:
            yield from _definition(f"{module}.{name}", getattr(importlib.import_module(module), name), demands)


def _documented_commands() -> Iterator[str]:
    for name, arguments in DOCUMENTED_COMMANDS.items():
        done = subprocess.run([sys.executable, *arguments], capture_output=True, timeout=TIMEOUT_S)
        if done.returncode == 0 and done.stdout:
            yield name


def _all_loggers() -> Iterator[str]:
    """List the loggers, including those that a broker lists only after it has used an optional feature."""
    names = subprocess.check_output([sys.executable, "-c", LIST_LOGGERS], text=True, timeout=TIMEOUT_S).split()
    yield from (name for name in names if name.startswith("blumfeld"))


def _definition(name: str, thing: Any, demands: dict[str, list[str]]) -> Iterator[str]:
    """Describe a class or function that users import."""
    yield name
    if inspect.isclass(thing):
        for attribute in filter(_is_public, dir(thing)):
            yield f"{name}.{attribute}"
            if inspect.isfunction(getattr(thing, attribute)):
                yield from _call(f"{name}.{attribute}", getattr(thing, attribute), demands)
    if callable(thing) and not isinstance(thing, EnumMeta):  # An enum's signature depends on the Python version.
        yield from _call(name, thing, demands)


def _returned(name: str, value: object, demands: dict[str, list[str]]) -> Iterator[str]:
    """Describe an object that users receive but never construct. The name of its class is private."""
    for attribute in filter(_is_public, dir(value)):
        yield f"{name}.{attribute}"
        if inspect.isfunction(function := getattr(type(value), attribute, None)):
            yield from _call(f"{name}.{attribute}", function, demands)


def _call(name: str, function: Any, demands: dict[str, list[str]]) -> Iterator[str]:
    try:
        parameters = [p for p in inspect.signature(function).parameters.values() if p.name != "self"]
    except ValueError:  # Some built-in types have no signature.
        return
    several = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
    demands[name] = [p.name for p in parameters if p.default is p.empty and p.kind not in several]
    for position, parameter in enumerate(parameters, 1):
        if parameter.kind in several:
            yield f"{name}({parameter.kind.description})"
        else:
            yield f"{name}({parameter.name}=)"
        if parameter.kind is parameter.POSITIONAL_OR_KEYWORD:
            yield f"{name}({position}: {parameter.name})"


def _is_public(name: str) -> bool:
    return not name.startswith("_")


def _plugin(scratch: str) -> Iterator[str]:
    def pytest(*arguments: str) -> str:
        command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-c", os.devnull, *arguments]
        return subprocess.run(command, cwd=scratch, capture_output=True, text=True, timeout=TIMEOUT_S).stdout

    found = re.findall(r"^((?:kafka|blumfeld)\w*)(?: \[(\w+) scope\])? -- ", pytest("--fixtures", "-q"), re.MULTILINE)
    yield from (f"fixture {name}, one for each {scope or 'function'}" for name, scope in found)
    usage = pytest("--help")
    yield from (f"option {name}" for name in re.findall(r"^  (--(?:kafka|blumfeld|seeds)[\w-]*)", usage, re.MULTILINE))
    yield from (f"ini option {name}" for name in re.findall(r"^  ((?:kafka|blumfeld)_\w+) \(", usage, re.MULTILINE))
    marks = re.findall(r"^@pytest\.mark\.((?:no_)?(?:kafka|blumfeld)\w*)", pytest("--markers"), re.MULTILINE)
    yield from (f"mark {name}" for name in marks)


def _properties() -> Iterator[str]:
    yield from (f"profile {name}" for name in PROFILES)
    for kind, table in (("", BROKER_OPTIONS), ("topic: ", TOPIC_OPTIONS)):
        for name, option in table.items():
            yield f"{kind}{name}"
            if isinstance(option.valid, OneOf | Members):
                yield from (f"{kind}{name}={choice}" for choice in option.valid.choices)


def _variables() -> Iterator[str]:
    for name in BROKER_OPTIONS:
        variable = variable_of(name)
        (read,) = environment_properties({variable: "x"})
        yield f"{variable} is {read}"


def _ready_file(scratch: str) -> Iterator[str]:
    """Start one node from properties, and describe its ready file and its exit code after SIGTERM."""
    ready = Path(scratch, "ready.json")
    node = ["--set", "listeners=PLAINTEXT://127.0.0.1:0", "--ready-file", str(ready)]
    environment = {**os.environ, "CLUSTER_ID": CLUSTER_ID, "BLUMFELD_LOG": "DEBUG"}
    with open(Path(scratch, "log"), "w+") as log:
        command = [sys.executable, "-m", "blumfeld", "up", *node]
        process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        try:
            deadline = time.monotonic() + TIMEOUT_S
            while not ready.exists():
                assert process.poll() is None, "the broker exited before it was ready"
                assert time.monotonic() < deadline
                time.sleep(0.02)
            found = json.loads(ready.read_text())
            process.send_signal(signal.SIGTERM)
            yield f"exit code {process.wait(TIMEOUT_S)} after SIGTERM"
        finally:
            process.kill()
            process.wait()
        log.seek(0)
        if " INFO " in log.read():
            yield "BLUMFELD_LOG is the level of the log"
    yield from json_keys(found)
    if found["cluster_id"] == CLUSTER_ID:
        yield "CLUSTER_ID is the cluster's id"


def _running(scratch: str) -> dict[str, list[str]]:
    """Return the `--json` keys, exit codes and instance attributes, which require a running cluster."""
    data = Path(scratch, "data")
    with testing.Cluster(data=data) as cluster:
        kafka = cluster.kafka
        kafka.topic("orders", config={"retention.ms": "-1"})
        kafka.produce("orders", b"value", key=b"key", headers={"name": b"value"})
        _commit(cluster.bootstrap_servers)
        log = str(data / "1" / "orders-0" / f"{0:020}.log")
        keys = []
        for command in (
            ["topics"],
            ["topics", "list"],
            ["describe", "orders"],
            ["consume", "orders", "--from-start"],
            ["groups"],
            ["groups", "readers"],
            ["config", "--set", "num.partitions=3"],
            ["config", "--list"],
            ["dump-log", "--records", log],
        ):
            code, output = _blumfeld(cluster, *command, "--json")
            assert code == 0, (command, output)
            named = " ".join(word for word in command if word != log)
            keys += [f"{named}: {key}" for text in json_documents(output) for key in json_keys(json.loads(text))]
        with open(log, "r+b") as file:
            file.seek(60)
            file.write(b"damage")
        problems = json_documents(_blumfeld(cluster, "dump-log", "--verify", log, "--json")[1])
        keys += [f"dump-log --verify: {key}" for text in problems for key in json_keys(json.loads(text))]
        codes = [
            f"{_blumfeld(cluster, *command.split())[0]} from {command}"
            for command in (
                "topics",
                "describe missing",
                "describe",
                "config no.such.property",
                "up --set x",
                "nothing",
            )
        ]
        things = {"Cluster": cluster, "BrokerHandle": cluster.broker, "Kafka": kafka}
        attributes = [f"{name}.{a}" for name, thing in things.items() for a in filter(_is_public, vars(thing))]
    return {"--json": keys, "exit codes": codes, "attributes": attributes}


def _commit(servers: str) -> None:
    from confluent_kafka import Consumer, TopicPartition

    consumer = Consumer({"bootstrap.servers": servers, "group.id": "readers"})
    consumer.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
    consumer.close()


def _blumfeld(cluster: testing.Cluster, *arguments: str) -> tuple[int, str]:
    done = blumfeld(*arguments, bootstrap=cluster.bootstrap_servers)
    return done.returncode, done.stdout


if __name__ == "__main__":
    print(json.dumps(surface(), indent=1, ensure_ascii=False))
