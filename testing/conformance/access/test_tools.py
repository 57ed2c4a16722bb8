"""The notes of `config check`, the checks of `doctor`, and the broker to which a context's password goes."""

import pytest
from relay import Relay, shows
from secured import ADMIN, FIRST_USER, ISSUER, command, flags, password_of

NOTE = "note: changed in 0.2.0: "
SASL = ["listen=SASL_PLAINTEXT://127.0.0.1:9092", FIRST_USER]
TLS = ["listen=SASL_SSL://0.0.0.0:9092", FIRST_USER, "ssl.certificate.location=broker.pem", "ssl.key.location=broker.key"]
CLUSTER = ["cluster.brokers=127.0.0.1:9093,127.0.0.1:9094,127.0.0.1:9095", "node.id=1", "cluster.secret=the secret of the brokers"]
PROVIDER = [*SASL, "sasl.oauthbearer.jwks.endpoint.url=file:///keys.json", f"sasl.oauthbearer.expected.issuer={ISSUER}"]
NAME_CLAIM = "sasl.oauthbearer.sub.claim.name"
# The key that a note names, a configuration that its change affects, and the setting with which it no longer does.
CHANGES = [
    ("http.ssl", [*TLS, "http=0.0.0.0:8080"], "http.ssl=true"),
    ("http.ssl", [*TLS, "grpc=0.0.0.0:50051"], "grpc=127.0.0.1:50051"),
    ("peer.ssl", [*TLS, *CLUSTER], "peer.ssl=false"),
    ("sasl.oauthbearer.expected.audience", PROVIDER, "sasl.oauthbearer.expected.audience=kafka"),
    ("klamm.delegation.tokens", PROVIDER, "klamm.delegation.tokens=enabled"),
    ("sasl.oauthbearer.require.verified.email", [*PROVIDER, f"{NAME_CLAIM}=email"], f"{NAME_CLAIM}=sub"),
    ("sasl.oauthbearer.shared.users", PROVIDER, "sasl.oauthbearer.sub.prefix=idp/"),
]


def notes(*configs):
    last_of_each_key = {config.split("=")[0]: config for config in configs}
    done = command("config", "check", *flags(*last_of_each_key.values()))
    assert done.returncode == 0, done.stderr
    assert NOTE not in done.stdout
    return "\n".join(line for line in done.stderr.splitlines() if line.startswith(NOTE))


@pytest.mark.parametrize(("key", "configs", "remedy"), CHANGES, ids=[remedy for _, _, remedy in CHANGES])
def test_config_check_notes_a_changed_default_only_where_it_applies(key, configs, remedy):
    assert key in notes(*configs)
    assert key not in notes(*configs, remedy)


def test_config_check_has_no_notes_for_the_defaults():
    assert notes() == ""


def test_kafka_configuration_with_plain_listeners_between_brokers_keeps_them_plain(tmp_path):
    properties = {
        "process.roles": "broker,controller",
        "node.id": "1",
        "controller.quorum.voters": "1@127.0.0.1:9093,2@127.0.0.1:9193,3@127.0.0.1:9293",
        "listeners": "CLIENTS://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093,BROKERS://127.0.0.1:9094",
        "listener.security.protocol.map": "CLIENTS:SSL,CONTROLLER:PLAINTEXT,BROKERS:PLAINTEXT",
        "controller.listener.names": "CONTROLLER",
        "inter.broker.listener.name": "BROKERS",
        "ssl.keystore.location": "broker.p12",
        "ssl.keystore.type": "PKCS12",
    }
    (path := tmp_path / "server.properties").write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    done = command("config", "print", "--config", path)
    assert ["peer.ssl", "false"] in [line.split()[:2] for line in done.stdout.splitlines()], done.stderr


def test_doctor_has_no_advice_that_the_defaults_replace(tmp_path, provider):
    (data := tmp_path / "data").mkdir()
    data.chmod(0o755)
    (data / ".keep").touch()
    tokens = [provider.jwks, f"sasl.oauthbearer.expected.issuer={ISSUER}", f"{NAME_CLAIM}=email"]
    done = command("doctor", *flags("listen=SASL_PLAINTEXT://127.0.0.1:0", "http=", f"data={data}", FIRST_USER, *tokens))
    assert "configuration" in done.stdout, done.stderr
    assert not [check for check in ["token audience", "delegation", "token users", "access to"] if check in done.stdout]


def test_bootstrap_flag_bypasses_the_context_of_the_variable(start, broker, tmp_path):
    home = {"XDG_CONFIG_HOME": str(tmp_path)}
    assert command("context", "set", "production", "-b", broker.address, "--as", ADMIN, "--mechanism", "PLAIN", **home).returncode == 0
    assert command("user", "list", KLAMM_CONTEXT="production", **home).returncode == 0

    # This broker would take the password.
    relay = Relay(start.stack, broker.address)
    assert command("user", "list", "-b", relay.address, KLAMM_CONTEXT="production", **home).returncode == 1
    assert relay.recordings and not shows(relay.recordings, password_of("admin"))

    # The relay does see a password that is sent.
    assert command("user", "list", "-b", relay.address, "--as", ADMIN, "--mechanism", "PLAIN").returncode == 0
    assert shows(relay.recordings, password_of("admin"))
