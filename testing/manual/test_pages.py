"""Runs the commands in the `sh` blocks of the manual's task pages, in their order, on loopback.

A command must exit with 0, or reach the ready line if it starts a broker. Such a command replaces the running brokers, and gets
empty stores. Other commands go to the last broker that was started, or else to a default one. `PAGES` has the exceptions.
"""

import itertools
import re
import shlex
import shutil
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

import psycopg
import pytest
from klamm_harness import DEADLINE_S, ENVIRONMENT, KLAMM, S3, S3_CREDENTIALS, check_logs, claim_address, spawn, wait_for, wait_for_line
from klamm_harness.streams_member import StreamsMember
from servers import Postgres, Redis

ROOT = Path(__file__).parents[2]
HOSTS = {"a": "127.0.0.1", "b": "127.0.0.2", "c": "127.0.0.3", "s": "127.0.0.4"}
STARTS_BROKER = re.compile(r"klamm( serve| dev)?( -| …|$)")
ADDRESS = re.compile(r"(?<![\w.-])([abcs]|HOST|localhost|0\.0\.0\.0|127\.0\.0\.1):(9092|9093|8080|50051)\b")
# A URL or an address that no substitution has turned into one of this test's servers, whose ports have five digits.
FOREIGN = re.compile(r"(?<!s3)(?<!file)://(?!(\w+(:\w+)?@)?127\.0\.0\.\d:1\d{4}\b)|[\w.]:\d{4}\b|endpoint=")
DATABASE_NUMBERS = itertools.count()


@dataclass
class Step:
    """How a command differs from the default."""

    before: Sequence[str | Callable[[Shell], object]] = ()  # preconditions: commands, or functions
    replace: dict[str, str] = field(default_factory=dict)
    status: int = 0
    prints: str = ""
    is_endless: bool = False  # gets SIGTERM once it has printed `prints`
    machines: str = ""  # runs on each of these, as "likewise on b and c" says
    awaits_next: bool = False  # a broker that forms a cluster with that of the next command
    skip: str = ""  # why it can't run here


class Shell:
    """A reader's shell, and the brokers that it started. The environment inherits only PATH, so no credentials or proxies."""

    def __init__(self, stack, folder, s3, postgres):
        self.stack, self.folder, self.postgres, self.work = stack, folder, postgres, folder / "work"
        self.address = cache(lambda machine, port: claim_address(stack, HOSTS[machine]))
        self.brokers, self.is_forming, self.cluster_number, self.log_numbers = [], False, 0, itertools.count()
        self.database, self.redis = cache(self.new_database), cache(self.new_redis)
        self.work.mkdir()
        (folder / "klamm").symlink_to(KLAMM.absolute())
        self.environment = S3_CREDENTIALS | {
            "PATH": f"{folder}:{Path(sys.executable).parent}:{ENVIRONMENT['PATH']}",
            "HOME": str(folder),
            "AWS_ENDPOINT_URL": f"http://{s3.address}",
            "AWS_EC2_METADATA_DISABLED": "true",
            "KLAMM_BOOTSTRAP": self.address("a", "9092"),
        }

    def new_database(self):
        name = f"page_{next(DATABASE_NUMBERS)}"
        with psycopg.connect(self.postgres.url, autocommit=True) as connection:
            connection.execute(f"CREATE DATABASE {name}")
        return self.postgres.url.partition("@")[2].removesuffix("postgres") + name

    def new_redis(self):
        redis = Redis(self.stack)
        redis.call(*b"ACL SETUSER klamm on >PASSWORD ~* &* +@all".split())
        return redis.url.split("/")[2]

    def substitute(self, command, machine="a"):
        """Replaces the placeholders, addresses and absolute paths that several pages use."""
        command = command.replace("BUCKET/PREFIX", f"klamm/{self.folder.name}-{self.cluster_number}").replace("://USER", "://klamm")
        command = re.sub(r"HOST(:5432)?/DATABASE|HOST/DB", lambda _: self.database(), command)
        command = re.sub("HOST:6379", lambda _: self.redis(), command)
        command = re.sub(r"--listen [abc]:", f"--listen {machine}:", command)
        command = ADDRESS.sub(lambda found: self.address(found[1] if found[1] in HOSTS else machine, found[2]), command)
        command = re.sub(r"/(var/lib|disk\d)/", r"./\1/", command)
        assert not FOREIGN.search(command), f"may reach a server that the test did not start: {command}"
        return command

    def variables(self, machine):
        """Replaces the default ports."""
        return {"KLAMM_LISTEN": self.address(machine, "9092"), "KLAMM_HTTP": self.address(machine, "8080"), "KLAMM_POSTGRES": ""}

    def start_brokers(self, command, step):
        # `klamm dev` ignores KLAMM_LISTEN.
        command = command.replace("klamm dev", "klamm dev --listen a:9092 --http a:8080")
        if not self.is_forming:
            for process, _ in self.brokers:
                process.kill()
                process.wait()
            self.brokers, self.cluster_number = [], self.cluster_number + 1
            self.database.cache_clear()
            self.redis.cache_clear()
        for machine in step.machines or "a":
            log = shutil.copytree(self.work, self.folder / f"broker-{next(self.log_numbers)}") / "broker.log"
            variables = self.variables(machine)
            if "--seeds" in command or "--bootstrap-expect" in command:
                variables["KLAMM_PEER_LISTEN"] = self.address(machine, "9093")
            line = ["bash", "-c", f"exec {self.substitute(command, machine)}"]
            self.brokers.append((spawn(self.stack, line, log, self.environment, **variables), log))
        self.is_forming = step.awaits_next
        if not self.is_forming:
            for process, log in self.brokers:
                wait_for_line(process, log, "Klamm is ready")

    def run(self, command, step=None):
        step = step or Step()
        for each in step.before:
            self.run(each) if isinstance(each, str) else each(self)
        for old, new in step.replace.items():
            assert old in command, f"{old} is no longer in: {command}"
            command = command.replace(old, new)
        print("$", command)
        if STARTS_BROKER.match(command):
            return self.start_brokers(command, step)
        if command.startswith("export "):
            return self.environment.update(word.split("=", 1) for word in shlex.split(self.substitute(command))[1:])
        if not self.cluster_number:
            self.run("klamm -c group.initial.rebalance.delay.ms=0")
        log = self.work / f"output-{next(self.log_numbers)}"
        line = ["bash", "-o", "pipefail", "-c", self.substitute(command)]
        process = spawn(self.stack, line, log, self.environment, **self.variables("a"))
        if step.is_endless:
            wait_for_line(process, log, step.prints)
            process.terminate()
        assert process.wait(DEADLINE_S) == step.status and step.prints in log.read_text(), f"{command}\n{log.read_text()}"
        return log.read_text()


def three_brokers_joined(shell):
    wait_for("three brokers have joined", lambda: all(shell.address(each, "9092") in shell.run("klamm cluster brokers") for each in "abc"))


def streams_member_joined(shell):
    member = StreamsMember(shell.address("a", "9092"), "word-count", "orders")
    wait_for("the member has joined", lambda: member.heartbeat() == 0)


def stop_broker(shell):
    """Unlike a kill, a clean stop marks the journal's end in the bucket."""
    [(process, _)] = shell.brokers
    process.terminate()
    assert process.wait(DEADLINE_S) == 0


def copy_example(shell):
    (shell.work / "examples").mkdir()
    shutil.copy(ROOT / "examples/delivery.py", shell.work / "examples")


def write_config_from_page(shell):
    (shell.work / "klamm.toml").write_text(blocks("reference/config-files.md", "toml")[0])


ORDERS = ["klamm topic create orders", """echo 'order-1|{"status": "PAID", "total": 120}' | klamm produce orders -K '|' -H region=eu"""]
BILLING = [*ORDERS, "klamm consume orders -g billing --from-beginning -c 1"]
# The transaction's timeout outlasts the test.
OPEN_TRANSACTION = """python3 -c 'import os, confluent_kafka
producer = confluent_kafka.Producer({"bootstrap.servers": "a:9092", "transactional.id": "billing-1", "transaction.timeout.ms": 900000})
producer.init_transactions(); producer.begin_transaction(); producer.produce("invoices", "open"); producer.flush(); os._exit(0)'"""
DELIVERY = {"exactly-once": "exactly-once a:9092"}
TLS = "-c ssl.certificate.location=klamm-certs/broker.pem -c ssl.key.location=klamm-certs/broker.key"
# The public key of RFC 7515, appendix A.3.
JWKS = """echo '{"keys": [{"kty": "EC", "crv": "P-256", "kid": "1",
"x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}' > keys.json"""
SECURED = ["export KLAMM_SASL_FIRST_USER=admin:SECRET KLAMM_USER=admin:SECRET", "klamm --listen SASL_PLAINTEXT://a:9092"]
RAFT = "klamm --insecure --listen a:9092 --cluster a:9093,b:9093,c:9093"
JOURNAL = {"URL": "postgres://USER@HOST/DATABASE"}
ON_THREE = Step(machines="abc")
CLOUD = Step(skip="needs Google's or Azure's storage")

# A key is a regular expression that matches the start of exactly one command of its page.
PAGES = {
    "use/groups.md": {"klamm consume": Step([*BILLING, ORDERS[1]], prints="PAID", is_endless=True)},
    "use/share-groups.md": {"klamm consume": Step(prints="resize")},
    "use/streams-groups.md": {"klamm group describe": Step([*ORDERS, streams_member_joined])},
    "use/filters.md": {
        "klamm consume .*header": Step(ORDERS, prints="PAID", is_endless=True),
        "klamm consume .*value": Step(prints="PAID", is_endless=True),
    },
    "use/iceberg.md": {},
    "use/iceberg-columns.md": {},
    "use/iceberg-upserts.md": {},
    "use/console.md": {},
    "use/grpc.md": {},
    "concepts/delivery.md": {
        "pip install": Step(skip="needs PyPI; the test's environment has the package"),
        "DIE=1": Step([copy_example], DELIVERY, status=9),
        "examples/delivery.py": Step(replace=DELIVERY),
        "klamm txn list": Step([OPEN_TRANSACTION], prints="billing-1"),
        "kafka-features.sh": Step(skip="a tool of Apache Kafka"),
    },
    "concepts/choosing-a-store.md": {f"{RAFT}$": ON_THREE, f"{RAFT} --store": ON_THREE},
    "operate/security.md": {
        "klamm --listen INSIDE": Step(replace={"10.0.0.5": "a", "kafka.example.com": "a", "…": TLS}),
        "klamm …": Step(
            [JWKS],
            {"…": f"--listen SASL_SSL://a:9092 {TLS}", "https://login.example.com/keys": "file://$PWD/keys.json", "https://": ""},
        ),
        "klamm team create": Step(["echo wonderland | klamm user set alice"]),
    },
    "operate/operating.md": {},
    "operate/erasure.md": {},
    "operate/monitoring.md": {
        "curl .*/readyz": Step(replace={"curl": "curl --fail --retry 100 --retry-delay 1"}),
        "curl .*/metrics": Step(prints="# TYPE klamm_"),
        "klamm acl .* cluster": Step(SECURED),
        "cargo build": Step(skip="builds a feature outside the default build"),
        "klamm serve -c klamm.traces": Step(skip="needs the feature traces"),
    },
    "operate/troubleshooting.md": {
        "curl .*/overview": Step(replace={"curl": "curl --fail", "jq": "jq --exit-status"}),
        "klamm cluster brokers": Step(replace={"HOST:PORT": "a:9092"}),
        "klamm topic alter": Step(BILLING),
        "curl .*/diagnosis": Step(replace={"curl": "curl --fail"}),
    },
    "operate/sizing.md": {},
    "operate/cost.md": {"klamm storage cost": Step(["klamm --store s3://BUCKET/PREFIX"])},
    "operate/clusters.md": {
        RAFT: Step(awaits_next=True),
        "klamm .* b:9092 --cluster": Step(machines="b", awaits_next=True),
        "klamm .* c:9092 --cluster": Step(machines="c"),
        "klamm .* --bootstrap-expect 3": ON_THREE,
        "klamm .*cluster.seed.only": Step(machines="s", awaits_next=True),
        "klamm .* --seeds s:": ON_THREE,
        "klamm topic create": Step([three_brokers_joined]),
        "klamm serve --cluster": ON_THREE,
        "klamm .* --store s3": ON_THREE,
        "klamm cluster may-stop": Step([lambda shell: shell.run(RAFT, ON_THREE)]),
    },
    "operate/stores.md": {
        "klamm .* --bootstrap-expect 3": ON_THREE,
        "klamm topic alter": Step(ORDERS),
        "klamm topic move": Step(["klamm --log file:./klamm-data,s3://BUCKET/PREFIX", *ORDERS]),
    },
    "operate/zones.md": {"kcat": Step(ORDERS, {"kcat": "echo apples | kcat", "BROKER": "a:9092"})},
    "operate/stores/object.md": {
        "klamm --store gs:": CLOUD,
        "klamm --store 'az:": CLOUD,
        "klamm storage cost": Step(skip="takes two minutes, and one even with --for 1s"),
    },
    "operate/stores/journal.md": {
        "klamm --store gs:": CLOUD,
        "klamm storage salvage .*URL$": Step([*ORDERS, stop_broker], JOURNAL),
        "klamm storage salvage .*replace": Step([lambda shell: shell.database.cache_clear()], JOURNAL, status=1, prints="add --yes"),
    },
    "operate/stores/postgres.md": {},
    "operate/stores/redis.md": {},
    "reference/config-files.md": {"klamm config check": Step([write_config_from_page])},
}


def blocks(page, language):
    return re.findall(rf"^ *```{language}\n(.*?)^ *```$", (ROOT / "docs" / page).read_text(), re.DOTALL | re.MULTILINE)


def commands(page):
    """The commands of the page, each on one line and without its comment."""
    lines = re.sub(r"\\\n *", "", "".join(blocks(page, "sh"))).splitlines()
    return [command for line in lines if (command := re.sub(r"(^|\s)#.*", "", line).strip())]


@pytest.fixture(scope="module")
def servers():
    with ExitStack() as stack:
        yield S3(stack), Postgres(stack)


@pytest.mark.parametrize("page", PAGES)
def test_commands_succeed(tmp_path, servers, page):
    steps = {}
    for pattern, step in PAGES[page].items():
        matches = [command for command in commands(page) if re.match(pattern, command)]
        assert len(matches) == 1, f"`{pattern}` of PAGES must match one command of docs/{page}"
        steps[matches[0]] = step
    assert commands(page), f"docs/{page} has no commands left"
    try:
        with ExitStack() as stack:
            shell = Shell(stack, tmp_path, *servers)
            for command in commands(page):
                if not (step := steps.get(command, Step())).skip:
                    shell.run(command, step)
    finally:
        check_logs(tmp_path.glob("*/broker.log"))
