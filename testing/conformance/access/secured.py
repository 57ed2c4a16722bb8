"""Brokers with logins: their users, an identity provider, certificates, commands that may fail, and the audit trail."""

import base64
import hmac
import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from itertools import count
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, TopicPartition
from klamm_harness import DEADLINE_S, ENVIRONMENT, KLAMM, Broker, BrokerProcess, poll, run, wait_for

ADMIN = "admin:admin-password"
FIRST_USER = f"sasl.first.user={ADMIN}"
LOGINS = ("listen=SASL_PLAINTEXT://{address}", FIRST_USER)
AUDIT_TOPIC = "ops.audit"
AUDIT = f"audit.topic={AUDIT_TOPIC}"
FREQUENT_COMPACTION = "log.cleaner.backoff.ms=200"
ISSUER = "https://login.example.com/our-company"
FOREIGN_ISSUER = "https://login.example.com/another-company"
AUDIENCE = "kafka"
# Everything that a caller must not see without the right: the topic's records and the field of its schema contain SECRET.
TOPIC, SECRET = "payroll", "salary_4200"
NUMBERS = count()

Event = dict[str, Any]
Result = subprocess.CompletedProcess[str]


def unique(name: str) -> str:
    return f"{name}{next(NUMBERS)}"


def password_of(user: str) -> str:
    return f"{user}-password"


def login_of(user: str) -> str:
    return f"{user}:{password_of(user)}"


def flags(*configs: str) -> list[str]:
    return [f"--set={config}" for config in configs]


def avro_schema(name: str, field: str) -> str:
    return json.dumps({"type": "record", "name": name, "fields": [{"name": field, "type": "string"}]})


def avro_record(schema_id: int, text: str) -> str:
    """A value for such a schema, in the registry's wire format. Ids below 128 and texts below 64 bytes keep it ASCII."""
    return f"\0\0\0\0{chr(schema_id)}{chr(2 * len(text))}{text}"


def command(*arguments: str | Path, lines: str = "", **variables: str) -> Result:
    """Runs a command of klamm that may fail."""
    line, environment = [KLAMM, *arguments], ENVIRONMENT | variables
    return subprocess.run(line, cwd="/", env=environment, input=lines, text=True, capture_output=True, timeout=DEADLINE_S)


def command_as(broker: Broker, login: str, *arguments: str | Path, lines: str = "") -> Result:
    return command("-b", broker.address, "--as", login, *arguments, lines=lines)


def add_user(broker: Broker, name: str, *rules: str) -> str:
    """Creates a user with a unique name, which it returns. Each rule is like "read topic:orders"."""
    user = unique(name)
    broker.call("PUT", f"/api/v1/users/{user}", {"password": password_of(user)})
    allow(broker, user, *rules)
    return user


def allow(broker: Broker, user: str, *rules: str) -> None:
    acls = [dict(zip(["operation", "resource"], rule.split(), strict=True), principal=f"User:{user}", permission="allow") for rule in rules]
    if acls:
        broker.call("POST", "/api/v1/acls", acls)


def values(broker: Broker, topic: str) -> list[str]:
    return broker.klamm("consume", topic, "-e").split()


def stop(broker: BrokerProcess) -> None:
    """Shuts the broker down gracefully."""
    broker.process.terminate()
    broker.process.wait(DEADLINE_S)


def refusal_of_start(broker: BrokerProcess) -> str:
    """The output of a broker that was started without waiting, and that must exit before it is ready."""
    wait_for("the broker exits or is ready", lambda: broker.process.poll() is not None or "Klamm is ready" in broker.log_since_start())
    assert "Klamm is ready" not in broker.log_since_start(), "the broker started"
    assert broker.process.returncode == 1
    return broker.log_since_start()


class Provider:
    """An identity provider that signs the tokens of all its tenants with one key."""

    def __init__(self, folder: Path) -> None:
        self.key, path = os.urandom(32), folder / "jwks.json"
        path.write_text(json.dumps({"keys": [{"kty": "oct", "kid": "one", "alg": "HS256", "k": base64url(self.key)}]}))
        self.jwks = f"sasl.oauthbearer.jwks.endpoint.url=file://{path}"
        self.configs = (self.jwks, f"sasl.oauthbearer.expected.issuer={ISSUER}", f"sasl.oauthbearer.expected.audience={AUDIENCE}")

    def token(self, **claims: object) -> str:
        """A valid token, unless the claims say otherwise. A claim of None is left out."""
        now = int(time.time())
        claims = {"iss": ISSUER, "aud": AUDIENCE, "iat": now, "exp": now + 3600} | claims
        parts = [{"alg": "HS256", "kid": "one"}, {name: value for name, value in claims.items() if value is not None}]
        signed = ".".join(base64url(json.dumps(part).encode()) for part in parts)
        return f"{signed}.{base64url(hmac.digest(self.key, signed.encode(), 'sha256'))}"


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Certificates:
    """A CA, a certificate for brokers on loopback, and one for a client whose common name is admin."""

    def __init__(self, folder: Path) -> None:
        run(KLAMM, "cert", "dev", "--user", "admin", "--out", folder)
        self.folder, self.ca = folder, str(folder / "ca.pem")
        self.configs = (f"ssl.certificate.location={folder}/broker.pem", f"ssl.key.location={folder}/broker.key")


class AuditTrail(closing[Any]):
    """A consumer of the audit topic."""

    def __init__(self, client: dict[str, object]) -> None:
        self.consumer = Consumer(client | {"group.id": "auditors", "enable.auto.commit": False, "fetch.wait.max.ms": 100})
        super().__init__(self.consumer)
        wait_for("the audit topic exists", lambda: AUDIT_TOPIC in self.consumer.list_topics(timeout=DEADLINE_S).topics)
        self.consumer.assign([TopicPartition(AUDIT_TOPIC, 0, 0)])
        self.events: list[Event] = []

    def failures(self, source: str | None = None, user: str | None = None) -> Iterator[Event]:
        """The denials and failed logins that have arrived, from a source address or of a user."""
        self.events += [json.loads(each.value()) for each in self.consumer.consume(1000, 0.01) if not each.error()]
        for event in self.events:
            actor = event.get("actor", {}).get("user", {}).get("name")
            if event["status"] == "Failure" and source in (None, event.get("src_endpoint", {}).get("ip")) and user in (None, actor):
                yield event

    def wait_for_failed_login(self, source: str) -> None:
        def fetch() -> list[tuple[int, str]]:
            return [(event["class_uid"], event["message"]) for event in self.failures(source)]

        poll(f"a failed login from {source} is audited", fetch, lambda events: (3002, "login failed") in events)

    def wait_for_denial(self, user: str, resource: str, source: str | None = None) -> None:
        """The resource is like "topic:orders" or "cluster"."""

        def fetch() -> list[tuple[int, str, str]]:
            return [(event["class_uid"], event["message"], event["unmapped"].get("resource")) for event in self.failures(source, user)]

        poll(f"the denial of {resource} to {user} is audited", fetch, lambda events: (6003, "access denied", resource) in events)
