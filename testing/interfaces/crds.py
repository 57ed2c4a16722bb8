"""The operator's CustomResourceDefinitions: `spec` is an input, and `status` an output. Pure."""

import math
import re

import yaml
from openapi import Json, Walk
from snapshot import Snapshot

LENGTHS = {"string": ("minLength", "maxLength"), "array": ("minItems", "maxItems")}
# A rule with this guard holds for each object that lacks the field, so it is new only to users of that field.
FIELD_GUARD = re.compile(r"^!has\(self\.(\w+)\) \|\| [^?]*$|^[^?]* \|\| !has\(oldSelf\.(\w+)\)$")


def definitions(manifests: str) -> Snapshot:
    snapshot = Snapshot()
    for spec in (manifest["spec"] for manifest in yaml.safe_load_all(manifests) if manifest):
        names = spec["names"]
        for version in (each for each in spec["versions"] if each["served"]):
            resource = f"{spec['group']}/{version['name']} {names['kind']}"
            snapshot.accepts(resource, spec["scope"])
            for name in [names["plural"], names["singular"], *names.get("shortNames", []), *names.get("categories", [])]:
                snapshot.accepts(f"{resource} as {name}")
            for subresource in version.get("subresources", {}):
                snapshot.accepts(f"{resource} subresource {subresource}")
            for column in version.get("additionalPrinterColumns", []):
                snapshot.provides(f"{resource} column {column['name']}", column["type"])
            schema = version["schema"]["openAPIV3Schema"]
            inputs = {name: member for name, member in schema["properties"].items() if name != "status"}
            KubernetesWalk(snapshot, {}, is_input=True).add(f"{resource} $", schema | {"properties": inputs})
            if status := schema["properties"].get("status"):
                KubernetesWalk(snapshot, {}, is_input=False).add(f"{resource} $.status", status)
    return snapshot


class KubernetesWalk(Walk):
    """Kubernetes' dialect of OpenAPI 3.0. Defaults are promises here, because the API server writes them into users' objects."""

    def add(self, path: str, schema: Json, within: tuple[str, ...] = ()) -> None:
        schema = dict(schema)
        types = ["integer", "string"] if schema.get("x-kubernetes-int-or-string") else [schema.get("type", "any")]
        schema["type"] = [*types, *(["null"] if schema.get("nullable") else [])]
        if self.is_input:
            for low, high in (LENGTHS[each] for each in types if each in LENGTHS):
                self.snapshot.ranges[f"{path} length"] = (schema.pop(low, 0), schema.pop(high, math.inf))
            for validation in schema.get("x-kubernetes-validations", []):
                rule = " ".join(validation["rule"].split())
                guard = FIELD_GUARD.search(rule)
                self.snapshot.requirements[f"{path} has the rule {rule}"] = f"{path}.{guard[1] or guard[2]}" if guard else path
            if isinstance(default := schema.get("default"), str | int | float):
                self.snapshot.provides(f"{path} default", repr(default))
        super().add(path, schema, within)
