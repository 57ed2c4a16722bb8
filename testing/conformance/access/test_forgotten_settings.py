"""A cluster that has had logins or ACLs serves everybody only with an explicit `authorization=none`."""

import json
import shutil

import pytest
from klamm_harness import ENVIRONMENT, BrokerProcess, Launcher, claim_address, wait_until_ready
from secured import ADMIN, FIRST_USER, LOGINS, SECRET, TOPIC, allow, command, refusal_of_start, stop, values


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    """The data directory and a backup of a broker with logins, an ACL and a record."""
    folder = tmp_path_factory.mktemp("stored")
    with Launcher(folder) as start:
        broker = start(*LOGINS, f"data={folder}/data", login=ADMIN)
        broker.klamm("produce", TOPIC, lines=f"{SECRET}\n")
        allow(broker, "ada", f"read topic:{TOPIC}")
        broker.klamm("backup", "create", str(folder / "backup"))
        stop(broker)
    return folder


@pytest.fixture
def data(stored, tmp_path):
    """The setting for a copy of that data directory."""
    return f"data={shutil.copytree(stored / 'data', tmp_path / 'data')}"


def anonymous_values(broker):
    return command("consume", TOPIC, "-e", "-b", broker.address).stdout.split()


@pytest.mark.parametrize(
    "remaining",
    [[], [FIRST_USER, "super.users=User:admin"], ["insecure=true"], ["authorization=auto"]],
    ids=["nothing", "users-without-listener", "insecure", "auto"],
)
def test_start_without_the_listener_is_refused(start, data, remaining):
    assert "authorization" in refusal_of_start(start(data, *remaining, wait=False))


def test_refusal_leaves_the_cluster_as_it_was(start, data):
    for _ in range(2):
        refusal_of_start(start(data, wait=False))
    assert values(start(data, *LOGINS, login=ADMIN), TOPIC) == [SECRET]


def test_tls_alone_is_no_login(start, data, certificates):
    assert "authorization" in refusal_of_start(start(data, "listen=SSL://{address}", *certificates.configs, wait=False))


@pytest.mark.parametrize(("authorization", "expected"), [("none", [SECRET]), ("acls", [])])
def test_explicit_authorization_starts_without_logins(start, data, authorization, expected):
    assert anonymous_values(start(data, f"authorization={authorization}")) == expected


def test_kafka_configuration_without_an_authorizer_does_not_drop_acls(start, data, tmp_path):
    path = tmp_path / "server.properties"
    path.write_text(f"listeners=SASL_PLAINTEXT://{claim_address(start.stack)}\nsasl.enabled.mechanisms=SCRAM-SHA-256\n")
    broker = BrokerProcess(start.stack, tmp_path / "log", dict([data.split("=", 1)], http=""), ["serve", "--config", path])
    broker.start(wait=False)
    assert "authorization" in refusal_of_start(broker)
    broker.configs["authorization"] = "none"
    broker.start()


def test_kafka_configuration_keeps_an_authorizer_that_has_only_super_users(start, tmp_path):
    path, listener = tmp_path / "server.properties", f"listeners=SASL_PLAINTEXT://{claim_address(start.stack)}\n"
    listener += "sasl.enabled.mechanisms=SCRAM-SHA-256\n"
    path.write_text(f"{listener}authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n")
    configs = {"data": str(tmp_path / "data"), "http": "", "sasl.first.user": ADMIN}
    broker = BrokerProcess(start.stack, tmp_path / "log", configs, ["serve", "--config", path])
    broker.start()
    path.write_text(listener)
    restart_without(broker)
    assert "authorization" in refusal_of_start(broker)


def restart_without(broker, *keys):
    broker.kill()
    for key in keys:
        del broker.configs[key]
    broker.start(wait=False)


def test_logins_without_acls_are_remembered(start):
    broker = start("listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", FIRST_USER)
    restart_without(broker, "listener.security.protocol.map", "sasl.first.user")
    assert "authorization" in refusal_of_start(broker)


def test_logins_of_configured_users_are_remembered(start):
    broker = start("listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.plain.users=ada:ada-password")
    restart_without(broker, "listener.security.protocol.map", "sasl.plain.users")
    assert "authorization" in refusal_of_start(broker)


def test_logins_by_certificate_are_remembered(start, certificates):
    broker = start("listen=SSL://{address}", *certificates.configs, f"ssl.ca.location={certificates.ca}", "ssl.client.auth=required")
    restart_without(broker, "ssl.client.auth")
    assert "authorization" in refusal_of_start(broker)


def test_acls_without_logins_are_remembered(start):
    broker = start("authorization=acls", "super.users=User:ANONYMOUS")
    allow(broker, "ada", f"read topic:{TOPIC}")
    restart_without(broker, "authorization")
    assert "authorization" in refusal_of_start(broker)


def test_broker_that_was_never_secured_restarts(start):
    broker = start()
    broker.klamm("produce", TOPIC, lines=f"{SECRET}\n")
    broker.restart()
    assert anonymous_values(broker) == [SECRET]


def test_backup_with_acls_is_refused_by_a_cluster_that_would_ignore_them(start, stored):
    broker = start()
    done = command("restore", stored / "backup", "-b", broker.address)
    assert done.returncode == 1 and "authorization" in done.stderr
    assert TOPIC not in broker.klamm("topic", "list")


@pytest.mark.parametrize(("configs", "login"), [(["authorization=none"], None), (LOGINS, ADMIN)], ids=["none", "logins"])
def test_backup_with_acls_is_restored(start, stored, configs, login):
    broker = start(*configs, login=login)
    broker.klamm("restore", str(stored / "backup"))
    assert values(broker, TOPIC) == [SECRET]


def start_dev(start, folder, *arguments, **variables):
    """Returns the line of JSON that `klamm dev` prints when it is ready."""
    dev = BrokerProcess(start.stack, folder / "dev.log", arguments=["dev", "--json", *arguments], environment=ENVIRONMENT | variables)
    dev.start(wait=False)

    def lines():
        return [line for line in dev.log().splitlines(keepends=True) if line.startswith("{") and line.endswith("\n")]

    wait_until_ready(dev.process, dev.log_path, lines)
    return json.loads(lines()[0])


@pytest.mark.parametrize("source", ["variables", "file"])
def test_dev_obeys_a_listener_with_logins(start, tmp_path, source):
    address, http = claim_address(start.stack), claim_address(start.stack)
    settings = {"listen": f"SASL_PLAINTEXT://{address}", "http": http, "sasl.first.user": ADMIN}
    (path := tmp_path / "klamm.toml").write_text("".join(f'{key} = "{value}"\n' for key, value in settings.items()))
    variables = {f"KLAMM_{key.upper().replace('.', '_')}": value for key, value in settings.items()}
    ready = start_dev(start, tmp_path, **(variables if source == "variables" else {"KLAMM_CONFIG": str(path)}))
    assert ready["bootstrap"] == address and http in ready["http"]
    assert command("topic", "create", "orders", "-b", address, "--as", ADMIN).returncode == 0
    assert command("topic", "create", "others", "-b", address).returncode == 1


def test_dev_stays_in_memory_despite_a_variable(start, tmp_path):
    ready = start_dev(start, tmp_path, KLAMM_STORE=f"file:{tmp_path}/store")
    assert command("produce", "orders", "-b", ready["bootstrap"], lines="order\n").returncode == 0
    assert not (tmp_path / "store").exists()


def test_first_user_without_a_login_is_refused(start):
    assert "sasl.first.user" in refusal_of_start(start(FIRST_USER, wait=False))


@pytest.mark.parametrize("key", ["ssl.client.auth", "ssl.principal.mapping.rules"])
def test_key_for_client_certificates_is_not_dropped_by_accident(start, certificates, key):
    clients = [f"ssl.ca.location={certificates.ca}", "ssl.client.auth=required", "ssl.principal.mapping.rules=RULE:^CN=([^,]+).*$/$1/"]
    listeners = f"listen=SASL_PLAINTEXT://{{address}},SSL://{claim_address(start.stack)}"
    broker = start(listeners, FIRST_USER, *certificates.configs, *clients, login=ADMIN)
    broker.kill()
    del broker.configs[key]
    broker.start(wait=False)
    assert key in refusal_of_start(broker)
