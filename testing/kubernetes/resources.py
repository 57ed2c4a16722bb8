"""What the tests of KlammTopic and KlammUser share: handles of resources, and real clients of the cluster `demo`."""

import secrets
from typing import Any

from clusters import Object
from confluent_kafka import Consumer, KafkaError, Producer
from harness import Namespace, Operator, condition


def start_operator(ns: Namespace, resync_seconds: int = 3600) -> Operator:
    """By default it never resyncs, so a test shows that watches suffice."""
    return ns.operator("--lease-seconds", "6", "--resync-seconds", str(resync_seconds))


def manifest(kind: str, name: str, **spec: Any) -> Object:
    return {"apiVersion": "klamm.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": {"cluster": "demo", **spec}}


class Resource:
    def __init__(self, ns: Namespace, kind: str, name: str, **spec: Any) -> None:
        self.ns, self.kind, self.name = ns, kind, name
        ns.create(manifest(kind, name, **spec))

    def change(self, **spec: Any) -> Resource:
        self.ns.patch(self.kind, self.name, {"spec": spec})
        return self

    def delete(self) -> None:
        self.ns.delete(self.kind, self.name)
        assert self.ns.find(self.kind, self.name) is None, "a finalizer holds it"

    def status(self) -> Object:
        return dict(self.ns.get(self.kind, self.name).get("status", {}))

    def reaches(self, reason: str, text: str = "") -> Resource:
        """Waits until the condition Ready has this reason for the present spec, and this text in its message."""

        def is_there() -> bool:
            resource = self.ns.get(self.kind, self.name)
            ready = condition(resource, "Ready")
            wanted = (resource["metadata"]["generation"], reason, str(reason == "Reconciled"))
            return (ready.get("observedGeneration"), ready.get("reason"), ready.get("status")) == wanted and text in ready["message"]

        self.ns.wait(f"{self.kind} {self.name} to be {reason}: {text}", is_there)
        return self

    def ready(self) -> Resource:
        return self.reaches("Reconciled")


def notes(ns: Namespace, name: str, reason: str) -> list[str]:
    return [event["message"] for event in ns.events(name) if event["reason"] == reason]


def await_event(ns: Namespace, name: str, reason: str, text: str = "") -> None:
    ns.wait(f"the event {reason} of {name}: {text}", lambda: any(text in note for note in notes(ns, name, reason)))


def client_config(ns: Namespace) -> Object:
    return {"bootstrap.servers": ns.address("demo", 9092), "log_level": 0, "reconnect.backoff.max.ms": 500}


def produce(config: Object, topic: str, value: str = "a record") -> str:
    """Writes a record to partition 0. Returns `ok`, or the name of the error."""
    results: list[str] = []

    def on_error(error: KafkaError) -> None:
        if error.name() == "_AUTHENTICATION":
            results.append(error.name())

    producer = Producer({**config, "error_cb": on_error, "message.timeout.ms": 120_000})
    producer.produce(topic, value, partition=0, on_delivery=lambda error, _: results.append(error.name() if error else "ok"))
    while not results:
        producer.poll(0.1)
    result = results[0]
    producer.purge()
    producer.flush(0)
    return result


def consume(ns: Namespace, config: Object, topic: str, group: str = "") -> str:
    """Reads a topic in a group. Returns the first value, or the name of the error."""
    consumer = Consumer({**config, "group.id": group or secrets.token_hex(4), "auto.offset.reset": "earliest", "enable.auto.commit": False})
    try:
        consumer.subscribe([topic])
        (message,) = ns.wait(f"a record of {topic}", lambda: consumer.consume(1, 0.5))
        error = message.error()
        return str(error.name()) if error else (message.value() or b"").decode()
    finally:
        consumer.close()
