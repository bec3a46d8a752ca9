"""Tests that the filters of `consume` and of the console see Protobuf defaults and Avro decimals."""

import json
from dataclasses import replace
from functools import cache

import pytest

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.filters import Content, Filter
from blumfeld.console import schemas
from blumfeld.console.search import DecodedContent
from blumfeld.schemas.codecs.codec import create_codec
from tests.helpers.protobuf_defaults import ORDER, PROTO2, PROTO3

DECIMAL = {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}
BILL_FIELDS = {
    "amount": (DECIMAL, 20),
    "fixed": (DECIMAL | {"type": "fixed", "name": "Money", "size": 16}, -20),
    "tip": (["null", DECIMAL], 0),
    "named": (["string", DECIMAL], {"bytes": 20}),
    "parts": ({"type": "array", "items": ["null", DECIMAL]}, [None, "0.1"]),
    "taxes": ({"type": "map", "values": DECIMAL}, {"vat": 20}),
    "large": (DECIMAL, "12345678901234567890.10"),
    "text": ("string", "20.00"),
}
BILL = {"type": "record", "name": "Bill", "fields": [{"name": n, "type": t} for n, (t, _) in BILL_FIELDS.items()]}
RECORDS = {
    "proto3": ("PROTOBUF", PROTO3, ORDER),
    "empty": ("PROTOBUF", PROTO3, {}),
    "proto2": ("PROTOBUF", PROTO2, {"id": 0}),
    "bill": ("AVRO", json.dumps(BILL), {name: value for name, (_, value) in BILL_FIELDS.items()}),
    "decimal": ("AVRO", json.dumps(DECIMAL), 20),
}


@cache
def contents(name):
    """Return what each reader's filter examines, for a record that has the same key and value."""
    kind, text, value = RECORDS[name]
    codec = create_codec(kind, text)
    data = codec.encode(value)
    record, decoded = Consumed("t", 0, 0, 0, data, data, ()), codec.decode(data, as_json=True)
    printed = (decoded if isinstance(decoded, str) else json.dumps(decoded)).encode()
    suffix, read = ("avsc", schemas.avro(text)) if kind == "AVRO" else ("proto", schemas.protobuf(text, ""))
    decoder = schemas.Decoder([(schemas.Schema(part, suffix, text), read) for part in ("key", "value")])
    return {
        "consume": Content(replace(record, key=printed, value=printed), {"key": decoded, "value": decoded}),
        "console": DecodedContent("t", record, decoder),
    }


@pytest.mark.parametrize("reader", ["consume", "console"])
@pytest.mark.parametrize(
    ("record", "matching", "others"),
    [
        ("proto3", ".paid=false key.paid=false .paid!=true", ".paid=true .paid!=false .paid=0"),
        ("proto3", ".stock=0 .stock<5 .cents=0 .cents=0.0 .cents>-1 .kg=0", ".stock!=0 .cents>0 .inStock=0"),
        ("proto3", ".serial=18446744073709551615.0", ".serial=18446744073709551614"),
        ("proto3", ".state=PENDING .state:pend", ".state!=PENDING PENDING"),
        ("proto3", '.error="" .blob="" .codes=[] .counts={}', '.error!="" .codes=0 .counts.tea=0'),
        ("proto3", ".first.cups=0 .lines.cups=0 .lines.1.cups=0 .by_sku.tea.cups=0 .extra.cups=0", ".lines.0.cups=0"),
        ("proto3", ".cash=0 .tip=null", ".tip=0 .card=0 .last.cups=0 .limit=0 .at<2000 .at.seconds=0 .free.fields={}"),
        ("proto3", ".paid=null .codes=null .first.cups=null .lines.cups!=null", ".paid!=null .cash=null value=null"),
        ("proto3", '.id:"" .first={}', '.error:"" .typo=0 .stock.more=0'),
        ("empty", ".paid=false value={} value!=null", ".first.cups=0"),
        ("proto2", ".id=0 .codes=[] .tries=null", ".tip=0 .tries=5"),
        ("bill", '.amount=20 .amount="20.00" .amount=2e1 .amount:20.00 .amount!=x', ".amount!=20 .amount=nan"),
        ("bill", ".fixed=-20 .tip=0 .named=20 .parts=0.1 .taxes.vat=20", ".tip=null .tip!=0 .text=20"),
        ("bill", ".large=12345678901234567890.1", ".large=12345678901234567890.11"),
        ("decimal", "key=20 value=20.00 value>=20", "value!=20 value=null"),
    ],
)
def test_filters_compare_typed_values(reader, record, matching, others):
    content = contents(record)[reader]
    found = [text for text in f"{matching} {others}".split() if Filter(text).matches(content)]
    assert found == matching.split()


@pytest.mark.parametrize("reader", ["consume", "console"])
def test_printed_json_omits_defaults(reader):
    assert json.loads(contents("proto3")[reader].raw("value")) == ORDER | {"serial": "18446744073709551615"}
