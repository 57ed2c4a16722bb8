"""The certificate and the login of a cluster with TLS and SCRAM."""

from pathlib import Path

from .processes import run

USER, PASSWORD, MECHANISM = "bench", "bench-password", "SCRAM-SHA-256"
LOGIN_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required"
CERTIFICATE, KEY, KEY_STORE = "broker.pem", "broker.key", "both.pem"


def write_certificate(folder: Path) -> None:
    """All brokers have this self-signed certificate. Kafka wants it in one file with its key."""
    names = ["-subj", "/CN=bench", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:false"]
    run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-noenc", *names, "-keyout", folder / KEY, "-out", folder / CERTIFICATE])
    (folder / KEY_STORE).write_text((folder / KEY).read_text() + (folder / CERTIFICATE).read_text())


def klamm_settings(folder: Path) -> list[str]:
    """The brokers then use TLS between them too. Like Kafka without an authorizer, they check no ACLs."""
    files = [f"ssl.certificate.location={folder / CERTIFICATE}", f"ssl.key.location={folder / KEY}"]
    return [*files, f"sasl.enabled.mechanisms={MECHANISM}", "authorization=none"]


def kafka_settings(folder: Path) -> dict[str, str]:
    return trust(folder) | {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,PEER:SSL,CONTROLLER:PLAINTEXT",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": str(folder / KEY_STORE),
        "sasl.enabled.mechanisms": MECHANISM,
        f"listener.name.sasl_ssl.{MECHANISM.lower()}.sasl.jaas.config": f"{LOGIN_MODULE};",
    }


def trust(folder: Path) -> dict[str, str]:
    return {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(folder / CERTIFICATE)}


def java_client(folder: Path) -> dict[str, str]:
    login = f'{LOGIN_MODULE} username="{USER}" password="{PASSWORD}";'
    return trust(folder) | {"security.protocol": "SASL_SSL", "sasl.mechanism": MECHANISM, "sasl.jaas.config": login}
