"""The scripts of deploy/confluent in the image, called as start scripts do, and with bad input."""

import re

import pytest
from kafka_client import brokers
from runtime import Spec

CONFLUENT = "/etc/confluent/docker"


@pytest.fixture
def shell(klamm, create):
    def shell(script, **more):
        container = create(Spec(klamm, ["sh", "-c", script], **more))
        container.start()
        return container

    return shell


def test_user_may_edit_only_the_hooks(shell):
    files = f"{CONFLUENT}/configure {CONFLUENT}/ensure {CONFLUENT}/launch /etc/kafka/docker/run /etc/new /usr/local/bin/new"
    container = shell(f'for file in {files}; do if (: >> "$file") 2> /dev/null; then echo "$file"; fi; done')
    assert container.wait() == 0
    assert container.log().split() == [f"{CONFLUENT}/configure", f"{CONFLUENT}/ensure"]


def test_random_uuid_has_kafkas_form(shell):
    container = shell("kafka-storage random-uuid && kafka-storage random-uuid")
    assert container.wait() == 0
    first, second = container.log().split()
    assert first != second and re.fullmatch(r"[\w-]{22}", first)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("info", "only the commands format and random-uuid"),
        ("format --release-version 3.5", "format takes only"),
        ("format -t", "-t needs a value"),
        ("format --add-scram", "--add-scram takes"),
        ("format --add-scram PLAIN=[name=a,password=S3CRET]", "--add-scram takes"),
        ("format --add-scram SCRAM-SHA-256=[name=a,salt=b,saltedpassword=S3CRET]", "--add-scram takes"),
        ("format --add-scram SCRAM-SHA-256=[password=S3CRET]", "--add-scram takes"),
        ("format --add-scram SCRAM-SHA-256=[name=a:b,password=S3CRET]", "can't have a colon"),
    ],
)
def test_refused_step_ends_the_container(shell, arguments, error):
    start = f". {CONFLUENT}/bash-config; {CONFLUENT}/configure; {CONFLUENT}/launch"
    container = shell(f"echo 'kafka-storage {arguments}' >> {CONFLUENT}/configure; {start}")
    assert container.wait() == 1
    assert error in container.log() and "S3CRET" not in container.log() and "Klamm is ready" not in container.log()


def test_refused_setting_ends_the_container_without_a_ready_line(shell):
    container = shell(f"exec {CONFLUENT}/run", env={"KAFKA_LOG_CLEANER_ENABLE": "false"})
    assert container.wait() != 0
    assert "log.cleaner.enable" in container.log().lower().replace("_", ".") and "started" not in container.log()


def test_users_log_in_after_a_restart(shell):
    users = """-S 'SCRAM-SHA-256=[password="a:b=c",name="alice"]' '--add-scram=SCRAM-SHA-512=[name=bob,password=bob-password]'"""
    env = {"KAFKA_LISTENERS": "SASL_PLAINTEXT://:9092", "KAFKA_BROKER_ID": "7", "KLAMM_SASL_INITIAL_USERS": "carol:carol-password"}
    container = shell(f"kafka-storage format {users} && exec {CONFLUENT}/run", env=env)
    container.wait_for("[KafkaServer id=7] started")
    assert container.stop(60) == 0
    container.start()
    container.wait_for("Kafka Server started", times=2)
    address = f"{container.address}:9092"
    for name, password in [("alice", "a:b=c"), ("bob", "bob-password"), ("carol", "carol-password")]:
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": name, "sasl.password": password}
        assert len(brokers({"bootstrap.servers": address} | login)) == 1


def test_secured_data_is_not_served_with_the_images_defaults(shell):
    """The image sets KLAMM_INSECURE, which must not count as consent to drop the logins."""
    logins = "KLAMM_LISTEN=SASL_PLAINTEXT://0.0.0.0:9092 KLAMM_SASL_FIRST_USER=admin:admin-password"
    container = shell(f"if [ ! -e started ]; then : > started; export {logins}; fi; exec klamm serve")
    container.wait_for("Klamm is ready")
    assert container.stop(60) == 0
    container.start()
    assert container.wait() != 0
    assert "authorization" in container.log().partition("Klamm is ready")[2] and container.log().count("Klamm is ready") == 1
