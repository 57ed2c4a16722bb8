"""docs/reference/routes.md, from the broker's OpenAPI description. Pure."""

import json
from collections import Counter
from collections.abc import Iterator
from typing import Any

from markdown import code, link, page, prose, table

Json = dict[str, Any]

INTRODUCTION = """This page has the content of `/api/v1/openapi.json`. [Administration by HTTP](http.md) has examples and access rules.
A binary with the feature `sql` also has `POST /api/v1/sql` ([SQL clients](../use/sql/clients.md)).
The [schema registry](../use/schemas.md) and the [Iceberg catalog](../use/iceberg-readers.md) follow their own standards."""
LIMITS = {"minimum": "at least {}", "maximum": "at most {}", "minLength": "length at least {}", "maxLength": "length at most {}"}
LIMITS |= {"minItems": "length at least {}", "maxItems": "length at most {}"}


def type_of(schema: Json) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return link(name, name)
    if "oneOf" in schema:
        return " or ".join(type_of(each) for each in schema["oneOf"])
    if "enum" in schema:
        return " or ".join(code(value) for value in schema["enum"])
    kinds = schema.get("type", "any JSON")
    names = " or ".join(kind_of(kind, schema) for kind in ([kinds] if isinstance(kinds, str) else kinds))
    # A minimum of 0 only says that the number is unsigned.
    limits = [text.format(schema[key]) for key, text in LIMITS.items() if schema.get(key)]
    return names + (f" ({', '.join(limits)})" if limits else "")


def kind_of(kind: str, schema: Json) -> str:
    if kind == "array" and schema.get("items"):
        return f"array of {operand(schema['items'])}"
    if kind == "object" and "properties" in schema:
        return "{" + ", ".join(f"{code(name)}: {type_of(field)}" for name, field in schema["properties"].items()) + "}"
    if kind == "object" and schema.get("additionalProperties"):
        return f"map of {operand(schema['additionalProperties'])}"
    return kind


def operand(schema: Json) -> str:
    return f"({text})" if " or " in (text := type_of(schema)) else text


def meaning(item: Json) -> str:
    """The description of an optional reference is in its alternative."""
    text = next((each["description"] for each in [item, *item.get("oneOf", [])] if "description" in each), "")
    default = item.get("default")
    return prose(text) + ("" if default is None else f" Default: {code(json.dumps(default))}.")


def field_row(name: str, is_required: bool, schema: Json, description: str) -> list[str]:
    return [code(name) + ("" if is_required else "?"), type_of(schema), description]


def definition(schema: Json) -> Iterator[str]:
    if "properties" in schema:
        required = schema.get("required", [])
        rows = (field_row(name, name in required, field, meaning(field)) for name, field in schema["properties"].items())
        yield table(["field", "type", "meaning"], rows)
    elif "allOf" in schema:
        for part in schema["allOf"]:
            yield from [f"It has the fields of {type_of(part)}."] if "$ref" in part else definition(part)
    elif "oneOf" in schema:
        yield table(["one of", "meaning"], ([type_of(each), meaning(each)] for each in schema["oneOf"]))
    else:
        yield f"Type: {type_of(schema)}."


def content(message: Json) -> str:
    """The body of a request or response."""
    bodies = message.get("content", {}).items()
    return ", ".join(type_of(body["schema"]) if media == "application/json" else code(media) for media, body in bodies)


def route(name: str, operation: Json, errors: dict[str, Json], error_body: Json) -> Iterator[str]:
    yield f"### {code(name)}"  # mdBook would read a trailing {parameter} as the attributes of the heading
    yield prose(f"{operation['summary']}. {operation.get('description', '')}")
    # The heading shows the parameters of the path.
    parameters = (each for each in operation.get("parameters", []) if each["in"] != "path" or "description" in each)
    rows = (field_row(each["name"], each["required"], each["schema"], meaning(each)) for each in parameters)
    yield table(["parameter", "type", "meaning"], rows)
    lines = [f"- Body: {content(operation['requestBody'])}"] if "requestBody" in operation else []
    for status, response in operation["responses"].items():
        if response != errors.get(status):
            body = link("Error body", "Errors") if response.get("content") == error_body else content(response)
            lines.append(f"- {status}: " + ". ".join(filter(None, [meaning(response).removesuffix("."), body])))
    yield "\n".join(lines)


def common_errors(operations: list[Json]) -> dict[str, Json]:
    """The error responses that most routes have, by status."""
    counts = Counter((status, json.dumps(response)) for each in operations for status, response in each["responses"].items())
    return {status: json.loads(response) for (status, response), count in sorted(counts.items()) if count > len(operations) / 2}


def render(openapi: Json) -> str:
    operations = {f"{method.upper()} {path}": each for path, methods in openapi["paths"].items() for method, each in methods.items()}
    errors = common_errors(list(operations.values()))
    error_body = errors["400"]["content"]
    paragraphs = [INTRODUCTION, "A `?` marks a parameter or field that may be absent. Parameters outside the path go in the query."]
    for tag in sorted({each["tags"][0] for each in operations.values()}):
        tagged = {name: each for name, each in operations.items() if each["tags"][0] == tag}
        paragraphs.append(f"## Routes for {tag}")
        paragraphs.append(table(["route", "purpose"], ([link(code(name), name), prose(each["summary"])] for name, each in tagged.items())))
        paragraphs += (paragraph for name, each in tagged.items() for paragraph in route(name, each, errors, error_body))
    paragraphs += ["## Errors", "Every route below `/api/v1` may respond with these statuses, and with a body that has these fields."]
    paragraphs.append(table(["status", "meaning"], ([status, meaning(response)] for status, response in errors.items())))
    paragraphs += [*definition(error_body["application/json"]["schema"]), "## Types"]
    for name, schema in openapi["components"]["schemas"].items():
        paragraphs += [f"### {name}", prose(schema.get("description", "")), *definition(schema)]
    return page("REST routes", paragraphs)
