# SPDX-License-Identifier: Apache-2.0
"""doc/openapi.json, and validation against its schemas."""
import json

import pytest

from .process import SOURCE

jsonschema = pytest.importorskip("jsonschema")
document = json.loads((SOURCE / "doc/openapi.json").read_text())
NDJSON = "application/x-ndjson"
operations = {op["operationId"]: (route, method, op)
              for route, methods in document["paths"].items()
              for method, op in methods.items()}


def resolve(item):
    if "$ref" not in item:
        return item
    target = document
    for name in item["$ref"].split("/")[1:]:
        target = target[name]
    return target


def strict(schema):
    """Convert to JSON Schema, and forbid members that are not described."""
    schema = dict(resolve(schema))
    if "properties" in schema:
        schema["properties"] = {k: strict(v) for k, v in schema["properties"].items()}
        schema.setdefault("additionalProperties", False)
    for name in "items", "additionalProperties":
        if isinstance(schema.get(name), dict):
            schema[name] = strict(schema[name])
    for name in {"allOf", "anyOf", "oneOf"} & schema.keys():
        schema[name] = [strict(part) for part in schema[name]]
    if schema.get("nullable"):
        schema["type"] = [schema["type"], "null"]
    return schema


def problems(instance, schema):
    def leaves(errors):
        for error in errors:
            yield from leaves(error.context) if error.context else [error]

    return sorted({f"{'.'.join(map(str, e.absolute_path)) or 'the body'}: {e.message[:200]}"
                   for e in leaves(jsonschema.Draft4Validator(schema).iter_errors(instance))})
