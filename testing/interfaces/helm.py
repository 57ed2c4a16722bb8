"""The values that the Helm chart accepts. Pure."""

import json
import re
from typing import Any

import yaml
from openapi import Walk
from shapes import JSON_TYPES
from snapshot import ANY, Snapshot

# The chart ignores a value that this YAML block of its templates does not list, or that has another form.
FORMS = re.compile(r'define "klamm.forms" -}}(.*?){{- end', re.DOTALL)
FORM_TYPES = {"any": ANY, "a string": "string", "a map": "object", "true or false": "boolean"}


def values(defaults: str, templates: str, schema: str) -> Snapshot:
    """Takes values.yaml, all templates, and values.schema.json or nothing."""
    snapshot = Snapshot()
    if forms := FORMS.search(templates):
        add_forms(snapshot, "", yaml.safe_load(forms[1]))
    else:
        add_defaults(snapshot, "", yaml.safe_load(defaults), templates)
    if schema:
        add_schema(snapshot, json.loads(schema))
    return snapshot


def add_forms(snapshot: Snapshot, prefix: str, forms: dict[str, Any]) -> None:
    for name, form in forms.items():
        path = prefix + name
        if isinstance(form, dict):
            snapshot.accepts(path, "object")
            add_forms(snapshot, f"{path}.", form)
        elif form in FORM_TYPES:
            snapshot.accepts(path, FORM_TYPES[form])
        elif form.startswith("a list"):
            snapshot.accepts(path, "array")
            snapshot.requirements[f"{path} is {form}"] = path
        else:
            snapshot.accepts(path, *re.split(", | or ", form))


def add_defaults(snapshot: Snapshot, prefix: str, defaults: dict[str, Any], templates: str) -> None:
    """For a chart without forms. A map whose members no template names goes to Kubernetes whole."""
    for name, default in defaults.items():
        path = prefix + name
        snapshot.accepts(path, JSON_TYPES[type(default)])
        if isinstance(default, dict) and f".Values.{path}." in templates:
            add_defaults(snapshot, f"{path}.", default, templates)


def add_schema(snapshot: Snapshot, schema: dict[str, Any]) -> None:
    """The schema has subjects of its own: it came after the first chart, and only refuses what that could not install either."""
    paths, walk = list(snapshot.inputs), Walk(snapshot, {}, is_input=True)
    walk.add("schema $", schema)
    if "then" in schema:
        snapshot.requirements[f"schema $ has the condition {json.dumps(schema['if'], sort_keys=True)}"] = "schema $"
        walk.add("schema $", {"type": "object"} | schema["then"])
    for path in paths:
        snapshot.inputs.setdefault(f"schema $.{path}", {ANY})
