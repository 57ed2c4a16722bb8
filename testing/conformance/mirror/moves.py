"""Records with keys and schemas as standard producers write them, and what a standard consumer makes of them."""

import json
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from clusters import Cluster, Klamm
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from klamm_harness import DEADLINE_S, ENVIRONMENT, KLAMM

# librdkafka's names for the default partitioners of three families of producers.
PARTITIONERS = {"java": "murmur2_random", "librdkafka": "consistent_random", "sarama": "fnv1a_random"}
DAY_MS = 86_400_000
KEYS = [f"key-{number}" for number in range(60)]
ORDER = {"cents": 1999, "quantity": 2}


def keyed(value: str | None) -> list[dict[str, Any]]:
    return [{"key": key, "value": value} for key in KEYS]


def now_ms() -> int:
    return int(time.time() * 1000)


def line_schema(*fields: str, name: str = "Line") -> str:
    """Two schemas with the same fields in another order decode each other's records, with swapped values."""
    return json.dumps({"type": "record", "name": name, "fields": [{"name": each, "type": "long", "default": 0} for each in fields]})


def registry(cluster: Klamm) -> Any:
    return SchemaRegistryClient({"url": cluster.url})


def register(cluster: Klamm, subject: str, schema: str) -> int:
    return int(registry(cluster).register_schema(subject, Schema(schema, "AVRO")))


def encoder(cluster: Klamm, topic: str, schema: str, field: Any = MessageField.VALUE, **settings: object) -> Any:
    serialize = AvroSerializer(registry(cluster), schema, conf=settings)
    return lambda value, headers=None: serialize(value, SerializationContext(topic, field, headers))


def write(cluster: Cluster, topic: str, records: Iterable[dict[str, Any]], partitioner: str = "java") -> None:
    """Sends records, and leaves their partitions to the producer."""
    producer, errors = cluster.producer(partitioner=PARTITIONERS[partitioner], linger_ms=5), []
    producer.list_topics(topic, timeout=DEADLINE_S)
    for record in records:
        producer.produce(topic, on_delivery=lambda error, _: errors.append(error), **record)
    assert producer.flush(DEADLINE_S) == 0
    assert not any(errors), errors


def histories(cluster: Klamm, topic: str, has_schemas: tuple[bool, bool] = (False, False)) -> dict[str, list[Any]]:
    """Each key's decoded values and timestamps, in order. It fails if a key is in two partitions."""
    deserialize, found, partitions = AvroDeserializer(registry(cluster)), defaultdict(list), defaultdict(set)
    for record in cluster.read(topic):
        sides = zip((record.key, record.value), has_schemas, (MessageField.KEY, MessageField.VALUE), strict=True)
        key, value = (deserialize(data, SerializationContext(topic, side, record.headers)) if has else data for data, has, side in sides)
        found[repr(key)].append((value, record.timestamp[1]))
        partitions[repr(key)].add(record.partition)
    split = {key: each for key, each in partitions.items() if len(each) > 1}
    assert not split, f"{len(split)} keys of {topic} are in several partitions"
    return dict(found)


def run(cluster: Cluster, *arguments: object, lines: str | bytes = b"", **environment: str) -> tuple[int, str]:
    """Runs the command line. Returns its exit status and its standard error."""
    command, data = [str(KLAMM), "-b", cluster.address, *map(str, arguments)], lines.encode() if isinstance(lines, str) else lines
    done = subprocess.run(command, env=ENVIRONMENT | environment, input=data, capture_output=True, check=False)
    return done.returncode, done.stderr.decode()


def succeed(cluster: Cluster, *arguments: object, lines: str | bytes = b"") -> None:
    status, errors = run(cluster, *arguments, lines=lines)
    assert status == 0, errors


def refuse(cluster: Cluster, flag: str, *arguments: object, lines: str | bytes = b"") -> None:
    """Runs a command that must fail, and name a flag."""
    status, errors = run(cluster, *arguments, lines=lines)
    assert status == 1 and flag in errors, errors
