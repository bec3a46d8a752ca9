"""The request middleware interface, and the order in which middleware runs.

A dispatcher composes its middleware once per API, at the first request and again after each change. Middleware that
has nothing to do for an API returns the function that it was given, so it adds no cost to that API's requests.

Each middleware occupies one position in the chain, called a layer. A request first passes through the `wrap_start`
wrappers of all layers. It is then decoded and passes through their `wrap_handler` wrappers.
"""

from __future__ import annotations

from enum import IntEnum, auto
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.broker.request_types import Api, Handler, Start
    from blumfeld.protocol.keys import ApiKey


class Layer(IntEnum):
    """The positions in the middleware chain, in the order in which a request passes through them."""

    METRICS = auto()
    """The metrics layer. It comes first, so that metrics include injected faults and rejected requests."""
    OBSERVER = auto()
    """The layer that records client behaviour for chaos mode and the audit, including the effects of faults."""
    CRASH_TEST = auto()
    """The layer that adapts the broker to a service under `blumfeld crash-test`."""
    FAULTS = auto()
    """The layer that injects faults and records requests for the control port."""
    WRITTEN_OFFSETS = auto()
    """The observer's second layer, which sees the writes whose responses a fault replaces."""
    EVICTIONS = auto()
    """The layer that withholds records from the consumers that a test has removed from their groups."""
    QUOTAS = auto()
    """The quota layer. It runs before authorization, so that denied requests also count against a quota."""
    AUTHORIZATION = auto()
    AS_VERSION = auto()
    ADVERTISED_LISTENER_CHECK = auto()


class Middleware:
    """The base class of request middleware, whose subclasses wrap the decoding or handling of requests."""

    def wrap_start(self, api: Api, start: Start) -> Start:
        """Wrap `start`, the function that takes an encoded request of one API, decodes it and calls the handler.

        The wrapper also sees requests with unsupported versions. By default, `start` is returned unchanged.
        """
        return start

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        """Wrap the handler of an API's decoded requests. By default, `handler` is returned unchanged."""
        return handler
