"""Validate inventories against the JSON schema."""

import re
from typing import Any

from kbootstrap.model.reference.schema import resolve_ref

_UNDERSTOOD = {
    *("$schema", "$defs", "title", "description", "default", "format", "anyOf", "const", "enum", "type", "pattern"),
    *("minimum", "maximum", "exclusiveMinimum", "items", "required", "properties", "patternProperties"),
    *("additionalProperties", "minProperties", "propertyNames", "minItems", "maxItems"),
}
_IS: dict[str, Any] = {
    "object": lambda value: isinstance(value, dict),
    "array": lambda value: isinstance(value, list),
    "string": lambda value: isinstance(value, str),
    "boolean": lambda value: isinstance(value, bool),
    "integer": lambda value: isinstance(value, int) and not isinstance(value, bool),
    "number": lambda value: isinstance(value, int | float) and not isinstance(value, bool),
    "null": lambda value: value is None,
}


def schema_violations(value: object, schema: dict[str, Any], where: str = "") -> list[str]:
    """Return a value's schema violations. Supports only the parts of JSON Schema that the inventory uses."""
    schema = resolve_ref(schema)
    unknown = set(schema) - _UNDERSTOOD
    assert not unknown, f"this checker does not know {unknown}"
    if "anyOf" in schema:
        return (
            []
            if any(not schema_violations(value, option, where) for option in schema["anyOf"])
            else [f"{where}: none fits"]
        )
    if "const" in schema and value != schema["const"]:
        return [f"{where}: not {schema['const']}"]
    if "enum" in schema and value not in schema["enum"]:
        return [f"{where}: not one of {schema['enum']}"]
    kinds = schema.get("type", [])
    kinds = [kinds] if isinstance(kinds, str) else kinds
    if kinds and not any(_IS[kind](value) for kind in kinds):
        return [f"{where}: no {kinds}"]
    found = []
    if isinstance(value, str) and "pattern" in schema and not re.search(schema["pattern"], value):
        found.append(f"{where}: does not match {schema['pattern']}")
    if isinstance(value, int | float) and not schema.get("minimum", value) <= value <= schema.get("maximum", value):
        found.append(f"{where}: out of bounds")
    if isinstance(value, list) and not schema.get("minItems", 0) <= len(value) <= schema.get("maxItems", len(value)):
        found.append(f"{where}: wrong number of items")
    if isinstance(value, list) and "items" in schema:
        found += [
            fault for n, item in enumerate(value) for fault in schema_violations(item, schema["items"], f"{where}[{n}]")
        ]
    if isinstance(value, dict):
        found += _faults_in_mapping(value, schema, where)
    return found


def _faults_in_mapping(value: dict[str, Any], schema: dict[str, Any], where: str) -> list[str]:
    found = [f"{where}: {key} is missing" for key in schema.get("required", ()) if key not in value]
    for key, item in value.items():
        patterns = [inner for pattern, inner in schema.get("patternProperties", {}).items() if re.search(pattern, key)]
        inner = schema.get("properties", {}).get(key) or (patterns or [schema.get("additionalProperties", True)])[0]
        if inner is False:
            found.append(f"{where}.{key}: unknown")
        elif isinstance(inner, dict):
            found += schema_violations(item, inner, f"{where}.{key}")
    return found
