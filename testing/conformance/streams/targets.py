"""The brokers under test: three of Klamm, a Kafka that the suite starts, or a Kafka that already runs."""

import os
import secrets
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from broker import WAIT_SECONDS, Broker, claim_port, eventually
from clusters import Cluster
from wire import Error, Message, call, first_error

ORACLE = Path(__file__).parent.parent / "oracle/kafka"
USER = "alice"
GROUP_RESOURCE = 32
MEMBERS_MAX = 8
GROUP_TIMINGS = {"heartbeat.interval.ms": 300, "initial.rebalance.delay.ms": 0, "assignment.interval.ms": 0}
GROUP_LIMITS = {"min.heartbeat.interval.ms": 300, "min.session.timeout.ms": 2000, "max.size": MEMBERS_MAX}
STREAMS_SETTINGS = [f"group.streams.{key}={value}" for key, value in (GROUP_TIMINGS | GROUP_LIMITS).items()]
COMMON_SETTINGS = ["super.users=User:ANONYMOUS", "sasl.enabled.mechanisms=PLAIN", "auto.create.topics.enable=false"]
RETRIABLE = {Error.COORDINATOR_LOAD_IN_PROGRESS, Error.COORDINATOR_NOT_AVAILABLE, Error.NOT_COORDINATOR}


def free_address(stack: ExitStack) -> str:
    return f"127.0.0.1:{stack.enter_context(claim_port()).getsockname()[1]}"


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
        address, deadline = self.sasl_address if user else self.addresses[0], time.monotonic() + WAIT_SECONDS
        while first_error(found := call(address, "FindCoordinator", 3, user, key=key, key_type=key_type)) in RETRIABLE:
            assert time.monotonic() < deadline, found
            time.sleep(0.1)
        # Any broker can refuse a user who may not look the coordinator up.
        return address if first_error(found) else f"{found['host']}:{found['port']}"

    def call_coordinator(self, key: str, api: str, version: int, fields: Message, key_type: int = 0, user: str | None = None) -> Message:
        deadline = time.monotonic() + WAIT_SECONDS
        while first_error(response := call(self.coordinator(key, key_type, user), api, version, user, **fields)) in RETRIABLE:
            assert time.monotonic() < deadline, response
            time.sleep(0.1)
        return response

    def is_complete(self) -> bool:
        """True if every broker serves, and lists all the others."""
        with suppress(OSError):
            return all(len(call(each, "Metadata", 9)["brokers"]) == len(self.addresses) for each in self.addresses)
        return False


class KlammCluster(Target):
    def __init__(self, stack: ExitStack, folder: Path, settings: list[str]) -> None:
        peers, sasl = ([free_address(stack) for _ in range(3)] for _ in range(2))
        settings = [*settings, *COMMON_SETTINGS, f"cluster.brokers={','.join(peers)}", f"sasl.plain.users={USER}:{USER}"]
        settings += ["group.initial.rebalance.delay.ms=0", "sql.enable=false"]
        self.brokers: dict[str, Broker] = {}
        for node, address in enumerate(sasl, 1):
            listeners = f"listen=PLAINTEXT://{{address}},SASL_PLAINTEXT://{address}"
            broker = Broker(folder / f"broker-{node}", *settings, f"node.id={node}", listeners, wait=False)
            stack.callback(self.stop, broker)
            self.brokers[broker.address] = broker
        for broker in self.brokers.values():
            broker.wait_until_ready()
        super().__init__(list(self.brokers), sasl[0])
        eventually(self.is_complete)

    @staticmethod
    def stop(broker: Broker) -> None:
        broker.kill()
        assert "panic" not in broker.log(), broker.log()[-3000:]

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
        self.stack, self.folder, sasl = stack, folder, free_address(stack)
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        settings = [
            *STREAMS_SETTINGS,
            *COMMON_SETTINGS,
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
            f'listener.name.users.plain.sasl.jaas.config={module} required user_{USER}="{USER}";',
        ]
        variables = {"DIR": str(folder), "PROPERTIES": "\n".join(settings), "LISTENERS": f"USERS://{sasl}"}
        environment = os.environ | {f"KLAMM_ORACLE_{name}": value for name, value in variables.items()}
        stack.callback(subprocess.check_call, [ORACLE, "stop"], env=environment)
        super().__init__([subprocess.check_output([ORACLE, "start"], env=environment, text=True).strip()], sasl)
        eventually(self.is_complete)

    @contextmanager
    def killed(self, address: str) -> Iterator[None]:
        """Kills the only broker with SIGKILL, and restarts it before the block."""
        assert address == self.address
        os.kill(int((self.folder / "pid").read_text()), signal.SIGKILL)
        with open(self.folder / "log", "a") as log:
            process = subprocess.Popen([ORACLE, "tool", "kafka.Kafka", self.folder / "server.properties"], stdout=log, stderr=log)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        (self.folder / "pid").write_text(str(process.pid))
        eventually(self.is_complete, wait_seconds=5 * WAIT_SECONDS)
        yield
