"""The routes, parameters and schemas of an OpenAPI 3.1 document. References are followed, so a schema counts wherever it is used. Pure."""

import math
from dataclasses import dataclass
from typing import Any

from snapshot import ANY, Snapshot

Json = dict[str, Any]
METHODS = ("get", "put", "post", "delete", "patch", "head", "options")


def routes(document: Json) -> Snapshot:
    snapshot = Snapshot()
    schemas = document.get("components", {}).get("schemas", {})
    request, response = Walk(snapshot, schemas, is_input=True), Walk(snapshot, schemas, is_input=False)
    for name in schemas:
        snapshot.provides(f"schema {name}")  # generated clients have these names
    for name, scheme in document.get("components", {}).get("securitySchemes", {}).items():
        snapshot.accepts(f"security scheme {name}", f"{scheme['type']} {scheme.get('scheme', '')}".strip())
    for path, item in document["paths"].items():
        for method, operation in ((method, item[method]) for method in METHODS if method in item):
            route = f"{method.upper()} {path}"
            snapshot.accepts(route)
            if "operationId" in operation:
                snapshot.provides(f"{route} operationId", operation["operationId"])
            for parameter in [*item.get("parameters", []), *operation.get("parameters", [])]:
                subject = f"{route} {parameter['in']} {parameter['name']}"
                request.add(subject, parameter.get("schema", {}))
                if parameter.get("required"):
                    snapshot.requirements[subject] = route
            body = operation.get("requestBody", {})
            if body.get("required"):
                snapshot.requirements[f"{route} body"] = route
            for media_type, content in body.get("content", {}).items():
                request.add(f"{route} body {media_type} $", content.get("schema", {}))
            for status, answer in operation.get("responses", {}).items():
                snapshot.provides(f"{route} {status}")
                for media_type, content in answer.get("content", {}).items():
                    response.add(f"{route} {status} {media_type} $", content.get("schema", {}))
    return snapshot


@dataclass
class Walk:
    snapshot: Snapshot
    schemas: Json
    is_input: bool

    def add(self, path: str, schema: Json, within: tuple[str, ...] = ()) -> None:
        """`within` has the references that led here; a recursive schema ends at its second visit."""
        promise = self.snapshot.accepts if self.is_input else self.snapshot.provides
        if name := schema.get("$ref", "").rpartition("/")[2]:
            if name in within:
                promise(path, name)
            else:
                self.add(path, self.schemas[name], (*within, name))
            return
        alternatives = [*schema.get("oneOf", []), *schema.get("anyOf", [])]
        if alternatives or "allOf" in schema:
            # Objects that exclude each other are told apart by the properties that they require.
            for each in [*alternatives, *schema.get("allOf", [])]:
                tag = f"({', '.join(sorted(each['required']))})" if each in alternatives and "required" in each else ""
                promise(path)
                self.add(path + tag, each, within)
            return

        types = schema.get("type", ANY)
        for kind in types if isinstance(types, list) else [types]:
            promise(path, f"{kind}({schema['format']})" if "format" in schema and kind != "null" else kind)
            if self.is_input and kind in ("integer", "number"):
                self.snapshot.ranges[path] = (schema.get("minimum", -math.inf), schema.get("maximum", math.inf))
        for value in schema.get("enum", []):
            promise(f"{path} = {value}")
        if self.is_input:
            for keyword in ("pattern", "minLength", "maxLength", "minItems", "maxItems"):
                if keyword in schema:
                    self.snapshot.requirements[f"{path} has {keyword} {schema[keyword]}"] = path
            if "enum" in schema:
                self.snapshot.requirements[f"{path} is one of its listed values"] = path
        for name in schema.get("required", []):
            if self.is_input:
                self.snapshot.requirements[f"{path}.{name}"] = path
            else:
                promise(f"{path}.{name} is always present")
        for name, member in schema.get("properties", {}).items():
            self.add(f"{path}.{name}", member, within)
        for keyword, suffix in (("items", "[]"), ("additionalProperties", ".*")):
            if isinstance(schema.get(keyword), dict):
                self.add(path + suffix, schema[keyword], within)
        for index, element in enumerate(schema.get("prefixItems", [])):
            self.add(f"{path}[{index}]", element, within)
