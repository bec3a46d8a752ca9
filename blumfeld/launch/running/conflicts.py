"""Refuse a start whose data directory or ports are in use, with one message and before any node has started."""

from __future__ import annotations

import errno
from collections.abc import Callable, Sequence

from blumfeld.config.listeners import format_host, is_wildcard_address
from blumfeld.env.printable import quote
from blumfeld.launch.running.records import IS_SUPPORTED, Address, Record
from blumfeld.node.errors import StartError, explain_bind_error, port_owner
from blumfeld.node.plan import LOOPBACK, is_log_directory
from blumfeld.node.ports import bind_error


def check_not_running(
    own: Record, others: Sequence[Record], node_id: int | None, advise: Callable[[Record], list[str]]
) -> None:
    """Raise StartError if one of `others` runs on the data of `own`. With `node_id`, only that node counts.

    `advise` returns the sentences that say how to start the stopped nodes of a record's cluster.
    """
    for other in others:
        shared = next((path for path in own.directories if path in other.directories), None)
        if shared is None:
            continue
        down = f"blumfeld down --data {quote(shared)}"
        if node_id is None:
            refusal = (
                f"The cluster in {shared} is already running (pid {other.process.pid}). Stop it with `{down}`, or "
                "choose another --data directory"
            )
            raise StartError("\n".join([refusal, *advise(other)]))
        if any(node.id == node_id and node.is_running for node in other.nodes):
            raise StartError(f"Node {node_id} of {shared} is already running. Stop it with `{down} --node {node_id}`")


def check_ports_free(
    own: Record, node_id: int | None, is_replaced: Callable[[Address], bool] = lambda _: False
) -> None:
    """Raise StartError if a port of the nodes in `own` is in use. With `node_id`, only that node counts.

    `is_replaced` returns whether a dynamic config has moved or removed the listener at an address.
    """
    for host, port in (address for node in own.nodes if node_id in (None, node.id) for address in node.addresses):
        error = bind_error(host, port)
        if error is None or error.errno != errno.EADDRINUSE:
            continue  # the node explains other errors
        if is_replaced((host, port)):
            continue
        message = explain_bind_error(host, port, error)
        if (port_owner(port) or "blumfeld").startswith("blumfeld"):  # only Linux shows the owner
            if host == "::1" and bind_error(LOOPBACK, port) is not None:
                message += (
                    f". A default listener on {LOOPBACK} also binds ::1. To run both brokers, start that one second, "
                    f"or give it an explicit listener, such as `--set listeners=PLAINTEXT://{LOOPBACK}:{port}`"
                )
            elif IS_SUPPORTED and node_id is not None:
                message += f". {advise_finding_owner((host, port))}"
            elif IS_SUPPORTED:
                message += f". If `blumfeld up` started it, `blumfeld down -b {format_address((host, port))}` stops it"
            if any(map(is_log_directory, own.directories)):
                message += ". To give a copied data directory its own ports, run `blumfeld recover copy`"
        raise StartError(message)


def advise_finding_owner(address: Address) -> str:
    """Return the advice for a node whose port is taken. It stops nothing, because the owner may be another project."""
    return f"If `blumfeld up` started that process, `blumfeld status -b {quote(format_address(address))}` shows it"


def format_address(address: Address) -> str:
    """Return `host:port` for a client on this machine."""
    host, port = address
    return f"{LOOPBACK if is_wildcard_address(host) else format_host(host)}:{port}"
