"""Model services that write the same data as JSON and in binary formats, on a runner whose clock advances."""

import gzip
import json
import random
import struct
import zlib
from dataclasses import replace

from blumfeld.checks.crash.broker import record_content
from blumfeld.checks.crash.verdict.history import RESTART_SHARES
from blumfeld.checks.crash.verdict.judge import judge
from blumfeld.client.producing import Message
from tests.checks.crash.verdict import models
from tests.checks.crash.verdict.models import NOW_S, ModelRunner

ORDERS = [order | {"id": f"o-{n}"} for n, order in enumerate(models.ORDERS, 101)]
PARTS = ["value", "value without a key", "whole value", "key", "header"]


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def as_json(values):
    return json.dumps({f"f{n}": value for n, value in enumerate(values)}, default=bytes.hex).encode()


def concatenation(integer, double, string):
    """Return an encoder whose three functions get a value and its field number."""
    encoders = {int: integer, float: double, bytes: string, str: lambda text, n: string(text.encode(), n)}
    return lambda values: b"".join(encoders[type(value)](value, n) for n, value in enumerate(values, 1))


_msgpack_items = concatenation(
    lambda v, _: bytes([v]) if v < 0x80 else struct.pack(">BQ", 0xCF, v),
    lambda v, _: struct.pack(">Bd", 0xCB, v),
    lambda v, _: bytes([0xA0 + len(v)]) + v,
)
FORMATS = {
    "struct": concatenation(lambda v, _: struct.pack(">q", v), lambda v, _: struct.pack(">d", v), lambda v, _: v),
    "little-endian": concatenation(
        lambda v, _: struct.pack("<q", v), lambda v, _: struct.pack("<d", v), lambda v, _: v
    ),
    "msgpack": lambda values: bytes([0x90 + len(values)]) + _msgpack_items(values),
    "avro": concatenation(
        lambda v, _: varint(2 * v), lambda v, _: struct.pack("<d", v), lambda v, _: varint(2 * len(v)) + v
    ),
    "protobuf": concatenation(
        lambda v, n: bytes([8 * n]) + varint(v) if v else b"",
        lambda v, n: struct.pack("<Bd", 8 * n + 1, v),
        lambda v, n: bytes([8 * n + 2, len(v)]) + v,
    ),
    "zlib": lambda values: zlib.compress(as_json(values)),
    "gzip": lambda values: gzip.compress(as_json(values), mtime=0),
}


class Twin(ModelRunner):
    """A service that writes `extra(twin)` into one part of each order's record.

    Args:
        where: One of `PARTS`.
        tick: The number of runs after which the hour ends. With 3.5, it ends in the middle of the fourth run.
    """

    def __init__(self, encode, where, extra, *, seed=0, tick=99, orders=ORDERS, **options):
        self._encode, self._where, self._extra, self._tick = encode, where, extra, tick
        self.chance, self._runs, self._seed, self._errors = random.Random(seed), 0, seed, ()
        super().__init__(self._write, orders, **options)

    def _write(self, lives):
        effects, self.handled = [], []
        for self.start, life in enumerate(lives):
            self.remembered = []
            for self.order in (order for batch in life for order in batch):
                progress = self._runs + len(effects) / 12
                self.now_s = NOW_S + 3600 * (self._seed % 20 + (progress >= self._tick)) + 3.001 * progress
                self.retries = self.handled.count(self.order) + (self.order["id"] in self._errors)
                self.handled.append(self.order)
                self.remembered.append(self.order)
                content = record_content("out", self._message(self._extra(self)), None)
                effects.append(content)
        return effects

    def _message(self, extra):
        name, cents, key, encode = self.order["id"], self.order["cents"], self.order["customer"].encode(), self._encode
        match self._where:
            case "value":
                return Message(encode([name, extra, cents]), key)
            case "value without a key":
                return Message(encode([extra, name, cents]))
            case "whole value":
                return Message(encode([extra]), key)
            case "key":
                return Message(as_json([name, cents]), encode([extra]))
            case "header":
                return Message(as_json([name, cents]), key, [("extra", encode([extra]))])

    def run(self, *lives, **record):
        self._errors = ["o-106"] if "error" in record.get("faults", ()) else ()
        result = super().run(*lives, **record)
        self._runs, self._errors = self._runs + 1, ()
        return replace(result, ended_s=NOW_S + self._runs)

    def outcomes(self, *lives, **record):
        """Run a scenario, and each experiment that it needs at most once."""
        run, repeat, tried = self.run(*lives, **record), None, {None}
        while True:
            outcomes = judge(self.evidence, run, repeat)
            tried.add(needed := next((o.needs for o in outcomes if o.needs not in tried), None))
            if needed is None:
                return outcomes
            if needed == "repeat":
                repeat = self.run(*lives, **record)
            elif needed == "restart":
                self.evidence = replace(self.evidence, restart=self.stepwise(RESTART_SHARES))
            else:
                self.evidence = replace(self.evidence, stepwise=self.stepwise())

    def failures(self, *lives, **record):
        """Return the results that fail a test with `--strict`."""
        results = {outcome.result for outcome in self.outcomes(*lives, **record)} - {"explained"}
        return results | {"unknown" for _ in self.evidence.expectation.not_checked}
