"""The schema registry, and topics that validate their records against it. Format level 2."""

import base64
import json
from typing import Any

from cluster import Cluster
from confluent_kafka import KafkaError, Producer
from klamm_harness import PASSWORD, wait_for

from clients import create_topic, new_producer, send, write_error

# For each format: a payload that fits the first version of its subject, and that payload as JSON.
PAYLOADS = {
    "avro": (b"\x08lamp\x08Bern", {"item": "lamp", "to": {"city": "Bern"}}),
    "protobuf": (b"\x00\x0a\x02\x08\x05", {"price": {"cents": 5}}),
    "json": (b'{"item":{"name":"lamp"}}', {"item": {"name": "lamp"}}),
}
ORDER_FIELDS: list[dict[str, object]] = [{"name": "item", "type": "string"}, {"name": "to", "type": "Address"}]
NOTE_FIELD: dict[str, object] = {"name": "note", "type": "string", "default": ""}
# Each round imports a schema with this id.
IMPORTED_IDS = {"snapshot": 100, "tail": 200}
HEADERS = {"Content-Type": "application/json", "Authorization": "Basic " + base64.b64encode(f"analyst:{PASSWORD}".encode()).decode()}
VERSION_FIELDS = ["id", "guid", "schemaType", "schema", "references", "metadata", "ruleSet"]


def request(cluster: Cluster, method: str, path: str, body: object = None) -> tuple[int, Any]:
    """The status and the JSON of the response. The request is repeated while the registry is unavailable."""
    responses: list[tuple[int, Any]] = []

    def is_served() -> bool:
        try:
            cluster.registry.request(method, path, None if body is None else json.dumps(body), HEADERS)
            response = cluster.registry.getresponse()
        except ConnectionError:
            # The broker has closed an idle connection. The next request opens another.
            cluster.registry.close()
            return False
        responses.append((response.status, json.load(response)))
        return response.status < 500

    wait_for(f"the registry serves {method} {path}", is_served)
    return responses[-1]


def call(cluster: Cluster, method: str, path: str, body: object = None) -> Any:
    status, response = request(cluster, method, path, body)
    if status != 200:
        raise RuntimeError(f"{method} {path}: {status} {response}")
    return response


def register(cluster: Cluster, subject: str, schema: str, **fields: object) -> int:
    return int(call(cluster, "POST", f"/subjects/{subject}/versions", {"schema": schema, **fields})["id"])


def avro_record(name: str, fields: list[dict[str, object]]) -> str:
    return json.dumps({"type": "record", "name": name, "fields": fields})


def distinct_schema(subject: str) -> str:
    """A schema that no other subject has, so that it gets a new id."""
    return avro_record(subject.replace("-", "_"), [NOTE_FIELD])


def reference(name: str, subject: str) -> list[dict[str, object]]:
    return [{"name": name, "subject": subject, "version": 1}]


def framed(schema_id: int, payload: bytes) -> bytes:
    return b"\x00" + schema_id.to_bytes(4, "big") + payload


def register_formats(cluster: Cluster, name: str) -> dict[str, int]:
    """Registers a schema with a reference in each format, and returns their ids."""
    register(cluster, f"address-{name}", avro_record("Address", [{"name": "city", "type": "string"}]))
    register(cluster, f"money-{name}", 'syntax = "proto3"; message Money { int32 cents = 1; }', schemaType="PROTOBUF")
    register(cluster, f"item-{name}", '{"type": "object", "required": ["name"]}', schemaType="JSON")
    protobuf = 'syntax = "proto3"; import "money.proto"; message Offer { Money price = 1; }'
    json_schema = '{"type": "object", "properties": {"item": {"$ref": "item.json"}}}'
    return {
        "avro": register(
            cluster, f"avro-{name}-value", avro_record("Order", ORDER_FIELDS), references=reference("Address", f"address-{name}")
        ),
        "protobuf": register(
            cluster, f"protobuf-{name}-value", protobuf, schemaType="PROTOBUF", references=reference("money.proto", f"money-{name}")
        ),
        "json": register(cluster, f"json-{name}-value", json_schema, schemaType="JSON", references=reference("item.json", f"item-{name}")),
    }


def write(cluster: Cluster, name: str) -> None:
    producer = new_producer(cluster)
    for kind, schema_id in register_formats(cluster, name).items():
        config = {"klamm.value.schema.validation": "payload", "klamm.value.subject.strategy": "topic", "klamm.key.schema.validation": "id"}
        create_topic(cluster, f"{kind}-{name}", config=config)
        send(producer, f"{kind}-{name}", [{"value": framed(schema_id, PAYLOADS[kind][0])}])

    call(cluster, "PUT", "/config", {"compatibility": "NONE" if name == "snapshot" else "BACKWARD_TRANSITIVE"})
    call(cluster, "PUT", f"/config/avro-{name}-value", {"compatibility": "FULL", "normalize": False})
    extras = {
        "references": reference("Address", f"address-{name}"),
        "metadata": {"properties": {"owner": name}},
        "ruleSet": {"domainRules": [{"name": "short", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "true"}]},
    }
    register(cluster, f"avro-{name}-value", avro_record("Order", [*ORDER_FIELDS, NOTE_FIELD]), **extras)
    call(cluster, "DELETE", f"/subjects/avro-{name}-value/versions/2")
    register(cluster, f":.context-{name}:notes", distinct_schema(f"context-{name}"))

    call(cluster, "PUT", f"/mode/imported-{name}", {"mode": "IMPORT"})
    register(cluster, f"imported-{name}", distinct_schema(f"imported-{name}"), id=IMPORTED_IDS[name], version=5)
    for subject in (f"readonly-{name}", f"deleted-{name}", f"purged-{name}"):
        register(cluster, subject, distinct_schema(subject))
    call(cluster, "PUT", f"/mode/readonly-{name}", {"mode": "READONLY"})
    for path in (f"deleted-{name}", f"purged-{name}", f"purged-{name}?permanent=true"):
        call(cluster, "DELETE", f"/subjects/{path}")


def report(cluster: Cluster) -> dict[str, Any]:
    def optional(path: str, *fields: str) -> Any:
        status, response = request(cluster, "GET", path)
        return None if status == 404 else {field: response.get(field) for field in fields} if fields else response

    subjects = call(cluster, "GET", "/subjects?deleted=true&subjectPrefix=:*:")
    found = {"subjects": sorted(subjects), "registry": call(cluster, "GET", "/config")["compatibilityLevel"]}
    for subject in subjects:
        versions = call(cluster, "GET", f"/subjects/{subject}/versions?deleted=true")
        found[f"subject {subject}"] = {
            "versions": [[each, optional(f"/subjects/{subject}/versions/{each}?deleted=true", *VERSION_FIELDS)] for each in versions],
            "live versions": optional(f"/subjects/{subject}/versions"),
            "config": optional(f"/config/{subject}", "compatibilityLevel", "normalize"),
            "mode": optional(f"/mode/{subject}", "mode"),
        }
    return found


def use(cluster: Cluster, name: str) -> None:
    """Stored schemas validate and decode records. Stored levels, modes and references refuse changes, and no id is given out again."""
    producer = Producer(cluster.client())
    for kind, (payload, decoded) in PAYLOADS.items():
        schema_id = call(cluster, "GET", f"/subjects/{kind}-{name}-value/versions/1")["id"]
        assert write_error(producer, f"{kind}-{name}", framed(schema_id, payload)) is None
        assert write_error(producer, f"{kind}-{name}", framed(schema_id, payload[:-1])) == KafkaError.INVALID_RECORD
        lines = cluster.klamm("consume", f"{kind}-{name}", "--decode", "value", "-c", "2").splitlines()
        assert list(map(json.loads, lines)) == [decoded, decoded]

    def status_of_registration(subject: str, schema: str, **fields: object) -> int:
        return request(cluster, "POST", f"/subjects/{subject}/versions", {"schema": schema, **fields})[0]

    subject, references = f"avro-{name}-value", reference("Address", f"address-{name}")
    # Only the subject's own level, FULL, forbids dropping a field that has no default.
    assert status_of_registration(subject, avro_record("Order", ORDER_FIELDS[1:]), references=references) == 409
    assert status_of_registration(f"readonly-{name}", avro_record(f"readonly_{name}", [])) == 422
    assert request(cluster, "DELETE", f"/subjects/address-{name}")[0] == 422

    schema = avro_record("Order", [*ORDER_FIELDS, NOTE_FIELD | {"name": f"new_{name}"}])
    # The imported id is followed by those of the subjects readonly, deleted and purged.
    assert register(cluster, subject, schema, references=references) > max(IMPORTED_IDS.values()) + 3
    assert call(cluster, "GET", f"/subjects/{subject}/versions") == [1, 3]
    assert call(cluster, "DELETE", f"/subjects/deleted-{name}?permanent=true") == [1]


def write_strict(cluster: Cluster, name: str) -> None:
    """This setting needs format level 3."""
    call(cluster, "PUT", f"/config/strict-{name}", {"validateNewSchemas": True})


def report_strict(cluster: Cluster, name: str) -> dict[str, Any]:
    return {f"strict subject strict-{name}": call(cluster, "GET", f"/config/strict-{name}")["validateNewSchemas"]}


def use_strict(cluster: Cluster, name: str) -> None:
    schema = avro_record("Strict", [NOTE_FIELD | {"default": 1}])
    assert request(cluster, "POST", f"/subjects/strict-{name}/versions", {"schema": schema})[0] == 422
