"""The brokers under test: three of Klamm, a Kafka that the suite starts, or a Kafka that already runs."""

import os
import secrets
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from clusters import Cluster
from klamm_harness import DEADLINE_S, ORACLE, Launcher, claim_address, eventually, poll, spawn, start_oracle
from wire import Error, Message, call, first_error

USER = "alice"
GROUP_RESOURCE = 32
MEMBERS_MAX = 8
GROUP_TIMINGS = {"heartbeat.interval.ms": 300, "initial.rebalance.delay.ms": 0, "assignment.interval.ms": 0}
GROUP_LIMITS = {"min.heartbeat.interval.ms": 300, "min.session.timeout.ms": 2000, "max.size": MEMBERS_MAX}
STREAMS_SETTINGS = [f"group.streams.{key}={value}" for key, value in (GROUP_TIMINGS | GROUP_LIMITS).items()]
COMMON_SETTINGS = ["super.users=User:ANONYMOUS", "sasl.enabled.mechanisms=PLAIN", "auto.create.topics.enable=false"]
RETRIABLE = {Error.COORDINATOR_LOAD_IN_PROGRESS, Error.COORDINATOR_NOT_AVAILABLE, Error.NOT_COORDINATOR}


def retried(request: Callable[[], Message]) -> Message:
    return poll("the coordinator is ready", request, lambda response: first_error(response) not in RETRIABLE, pause_s_max=0.1)


class Target(Cluster):
    """A running cluster. Only one that the suite started has the settings above, and a SASL listener for `USER`."""

    def __init__(self, addresses: list[str], sasl_address: str = "") -> None:
        self.addresses, self.sasl_address, self.is_own = addresses, sasl_address, bool(sasl_address)
        super().__init__(",".join(addresses))

    def partitions(self, topic: str) -> int:
        """Returns -1 while the brokers disagree, so a change is awaited on every broker that may be the coordinator."""
        responses = [call(each, "Metadata", 9, topics=[{"name": topic}], allow_auto_topic_creation=False) for each in self.addresses]
        counts = {len(each["topics"][0]["partitions"]) for each in responses}
        return counts.pop() if len(counts) == 1 else -1

    def create(self, topic: str, partitions: int = 1, **configs: object) -> None:
        super().create(topic, partitions, **configs)
        self.await_coordinators()

    def configure_group(self, group_id: str, configs: dict[str, str]) -> int:
        """Returns the error code. After a success, every broker shows the values."""
        resource: Message = {"resource_type": GROUP_RESOURCE, "resource_name": group_id}
        entries = [{"name": key, "value": value} for key, value in configs.items()]

        def described(address: str) -> Message:
            (found,) = call(address, "DescribeConfigs", 4, resources=[resource | {"configuration_keys": list(configs)}])["results"]
            return {each["name"]: each["value"] for each in found["configs"]}

        error = first_error(call(self.addresses[0], "IncrementalAlterConfigs", 1, resources=[resource | {"configs": entries}]))
        if not error:
            eventually(lambda: list(map(described, self.addresses)), [configs] * len(self.addresses))
        return error

    def await_coordinators(self) -> None:
        """Kafka shows a change to clients before it notifies its coordinator, but it does both before it shows the next change."""
        assert self.configure_group(f"barrier-{secrets.token_hex(4)}", {"consumer.session.timeout.ms": "50000"}) == 0

    def coordinator(self, key: str, key_type: int = 0, user: str | None = None) -> str:
        address = self.sasl_address if user else self.addresses[0]
        found = retried(lambda: call(address, "FindCoordinator", 3, user, key=key, key_type=key_type))
        # Any broker can refuse a user who may not look the coordinator up.
        return address if first_error(found) else f"{found['host']}:{found['port']}"

    def call_coordinator(self, key: str, api: str, version: int, fields: Message, key_type: int = 0, user: str | None = None) -> Message:
        return retried(lambda: call(self.coordinator(key, key_type, user), api, version, user, **fields))

    def is_complete(self) -> bool:
        """True if every broker serves, and lists all the others."""
        with suppress(OSError):
            return all(len(call(each, "Metadata", 9)["brokers"]) == len(self.addresses) for each in self.addresses)
        return False


class KlammCluster(Target):
    def __init__(self, stack: ExitStack, folder: Path, settings: list[str]) -> None:
        start, sasl = stack.enter_context(Launcher(folder)), [claim_address(stack) for _ in range(3)]
        settings = [*settings, *COMMON_SETTINGS, f"sasl.plain.users={USER}:{USER}"]
        settings += ["group.initial.rebalance.delay.ms=0", "sql.enable=false"]
        brokers = start.cluster(3, *settings, own=lambda node: [f"listen=PLAINTEXT://{{address}},SASL_PLAINTEXT://{sasl[node - 1]}"])
        self.brokers = {broker.address: broker for broker in brokers.values()}
        super().__init__(list(self.brokers), sasl[0])
        eventually(self.is_complete)

    @contextmanager
    def killed(self, address: str) -> Iterator[None]:
        """Kills a broker with SIGKILL. The other two serve during the block."""
        self.brokers[address].kill()
        self.addresses.remove(address)
        try:
            eventually(self.is_complete)
            yield
        finally:
            self.brokers[address].start()
            self.addresses.append(address)
            eventually(self.is_complete)


class KafkaBroker(Target):
    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.stack, self.folder, sasl = stack, folder, claim_address(stack)
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        settings = [
            *STREAMS_SETTINGS,
            *COMMON_SETTINGS,
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
            f'listener.name.users.plain.sasl.jaas.config={module} required user_{USER}="{USER}";',
        ]
        super().__init__([start_oracle(stack, folder, f"USERS://{sasl}", "\n".join(settings))], sasl)
        eventually(self.is_complete)

    @contextmanager
    def killed(self, address: str) -> Iterator[None]:
        """Kills the only broker with SIGKILL, and restarts it before the block."""
        assert address == self.address
        os.kill(int((self.folder / "pid").read_text()), signal.SIGKILL)
        command: list[str | Path] = [ORACLE, "tool", "kafka.Kafka", self.folder / "server.properties"]
        process = spawn(self.stack, command, self.folder / "log", dict(os.environ))
        (self.folder / "pid").write_text(str(process.pid))
        eventually(self.is_complete, seconds=5 * DEADLINE_S)
        yield
