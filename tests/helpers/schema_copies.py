"""Records of the `_schemas` topic, as a seed file has them."""

import json


def stored_schema(subject, schema_id, text, version=1):
    key = {"keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1}
    value = {"subject": subject, "version": version, "id": schema_id, "schema": text, "deleted": False}
    return {"key": json.dumps(key), "value": json.dumps(value)}
