"""The built-in Protobuf files, such as `google/protobuf/timestamp.proto`.

Clients do not register these files, so a schema may import them without declaring a schema reference.
"""

from __future__ import annotations

from importlib import import_module
from typing import Final

from google.protobuf import descriptor_pb2

from blumfeld.schemas.protobuf.descriptors import Proto

_GENERATED: Final = {
    "google/protobuf": "any api descriptor duration empty field_mask source_context struct timestamp type wrappers",
    "google/type": "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text"
    " money month phone_number postal_address quaternion timeofday",
}
_MODULES: Final = {
    f"{directory}/{name}.proto": f"{directory.replace('/', '.')}.{name}_pb2"
    for directory, names in _GENERATED.items()
    for name in names.split()
}
# The names and numbers are those that Confluent's clients use on the wire.
_TEXTS: Final = {
    "confluent/meta.proto": """
        syntax = "proto3";
        package confluent;
        import "google/protobuf/descriptor.proto";
        message Meta {
            string doc = 1; map<string, string> params = 2; repeated string tags = 3; repeated Rule rules = 4;
        }
        message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
        extend google.protobuf.FileOptions { Meta file_meta = 1088; }
        extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
        extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
        extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
        extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }
    """,
    "confluent/type/decimal.proto": """
        syntax = "proto3";
        package confluent.type;
        message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }
    """,
    "confluent/type/variant.proto": """
        syntax = "proto3";
        package confluent.type;
        message Variant { bytes metadata = 1; bytes value = 2; }
    """,
    "confluent/types/decimal.proto": 'syntax = "proto3"; import public "confluent/type/decimal.proto";',
}
BUILTIN_PATHS: Final = frozenset({*_MODULES, *_TEXTS})


def builtin_file(path: str) -> str | Proto:
    """Return a built-in Protobuf file, either as its `.proto` text or as a new descriptor."""
    if path in _TEXTS:
        return _TEXTS[path]
    return descriptor_pb2.FileDescriptorProto.FromString(import_module(_MODULES[path]).DESCRIPTOR.serialized_pb)
