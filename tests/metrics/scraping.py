"""Helpers that scrape a node with Prometheus' parser and evaluate PromQL selectors."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple
from urllib.request import urlopen

from prometheus_client.parser import text_string_to_metric_families

from blumfeld.testing import Cluster
from tests.helpers.waiting import wait_until

_SELECTOR = re.compile(r"([a-zA-Z_:][\w:]*)(?:\{([^}]*)\})?")
_MATCHER = re.compile(r'(\w+)\s*(=~|!~|!=|=)\s*"([^"]*)"')
_GROUPING = re.compile(r"\b(?:by|without|on|ignoring)\s*\(([^)]*)\)")
_OPERATORS: dict[str, Callable[[str, str], bool]] = {
    "=": lambda value, wanted: value == wanted,
    "!=": lambda value, wanted: value != wanted,
    "=~": lambda value, wanted: re.fullmatch(wanted, value) is not None,
    "!~": lambda value, wanted: re.fullmatch(wanted, value) is None,
}
SCRAPE_LABELS = ("job", "instance")
"""Labels that Prometheus adds."""


class Sample(NamedTuple):
    name: str
    labels: Mapping[str, str]
    value: float


class Scrape:
    """The metrics scraped from one node."""

    def __init__(self, url: str | None) -> None:
        assert url is not None
        with urlopen(url, timeout=60) as response:
            self.text = response.read().decode()
        families = text_string_to_metric_families(self.text)
        self.samples = [Sample(s.name, s.labels, s.value) for family in families for s in family.samples]
        series = [(sample.name, tuple(sorted(sample.labels.items()))) for sample in self.samples]
        assert len(set(series)) == len(series), "duplicate series"

    def find(self, selector: str) -> list[Sample]:
        """Return the samples that match a PromQL selector, ignoring the job and instance labels."""
        found = _SELECTOR.fullmatch(selector)
        assert found is not None, selector
        matchers = [m for m in _MATCHER.findall(found[2] or "") if m[0] not in SCRAPE_LABELS]
        return [
            sample
            for sample in self.samples
            if sample.name == found[1]
            and all(_OPERATORS[operator](sample.labels.get(label, ""), wanted) for label, operator, wanted in matchers)
        ]

    def value(self, selector: str) -> float:
        """Return the value of the single series that matches `selector`."""
        (sample,) = self.find(selector)
        return sample.value


def scrapes(cluster: Cluster) -> list[Scrape]:
    """Scrape every running broker."""
    return [Scrape(broker.metrics) for broker in cluster.brokers.values() if broker.is_running]


def scrapes_with(cluster: Cluster, counts: Mapping[str, int]) -> list[Scrape]:
    """Scrape every running broker until each selector in `counts` matches at least that many series in total.

    A scrape omits the groups and offsets of a broker that does not respond within two seconds.
    """
    nodes: list[Scrape] = []

    def is_complete() -> bool:
        nodes[:] = scrapes(cluster)
        return all(sum(len(node.find(selector)) for node in nodes) >= count for selector, count in counts.items())

    wait_until(is_complete, f"the brokers export these numbers of series: {counts}")
    return nodes


def selectors(query: str) -> Iterator[str]:
    """Yield the selectors of Kafka and process series in a PromQL query."""
    without_texts = re.sub(r"\$\w+|\[[^]]*\]", "", query)
    for found in _SELECTOR.finditer(without_texts):
        if found[1].startswith(("kafka_", "process_")):
            yield found[0]


def grouped_by(query: str) -> set[str]:
    """Return the labels by which a query groups or joins."""
    names = ",".join(_GROUPING.findall(query)).split(",")
    return {name.strip() for name in names if name.strip()} - set(SCRAPE_LABELS)
