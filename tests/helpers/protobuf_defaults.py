"""Protobuf schemas that have every kind of field with and without presence."""

PROTO3 = """syntax = "proto3";
import "google/protobuf/any.proto"; import "google/protobuf/struct.proto";
import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
message Order {
  string id = 1; bool paid = 2; int32 stock = 3 [json_name = "inStock"]; int64 cents = 4; double kg = 5;
  State state = 6; string error = 7; bytes blob = 8; repeated int32 codes = 9; map<string, int32> counts = 10;
  optional int32 tip = 11; oneof payment { int32 cash = 12; int32 card = 13; }
  Line first = 14; Line last = 15; repeated Line lines = 16; map<string, Line> by_sku = 17;
  google.protobuf.Any extra = 18; google.protobuf.Timestamp at = 19; google.protobuf.Int64Value limit = 20;
  google.protobuf.Struct free = 21; uint64 serial = 22;
}
message Line { int32 cups = 1; }
enum State { PENDING = 0; DONE = 1; }"""
ORDER = {
    "id": "o-1",
    "cash": 0,
    "first": {},
    "lines": [{"cups": 2}, {}],
    "by_sku": {"tea": {}},
    "extra": {"@type": "type.googleapis.com/Line"},
    "free": {},
    "serial": 2**64 - 1,
}
PROTO2 = """syntax = "proto2";
message Job { required int32 id = 1; optional int32 tip = 2; optional int32 tries = 3 [default = 5];
  repeated int32 codes = 4; }"""
