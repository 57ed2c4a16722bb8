"""Three brokers over MinIO, one in each zone. The subnet puts clients in zone a, and the SASL listener in zone b."""

import base64
import re
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from cluster import NEWEST_LEVEL, Backend, Cluster
from confluent_kafka.admin import AdminClient
from klamm_harness import DEADLINE_S, KLAMM, PASSWORD, PORTS, S3, wait_for

from clients import create_topic, read  # type: ignore[attr-defined]  # mypy finds the folder clients/ at the root

BROKER_IDS = {"a": 1, "b": 2, "c": 3}
PARTITIONS = 6
ZONE_SETTINGS = {"klamm.zone.subnets": "127.0.0.0/8=a", "klamm.zone.listeners": "SASL_PLAINTEXT:b"}


class ZonedCluster(Cluster):
    def settings(self, index: int, compacts: bool) -> dict[str, str]:
        settings: dict[str, str] = super().settings(index, compacts) | {"peer.listen": self.peers[index], "broker.rack": "abc"[index]}
        del settings["cluster.brokers"]
        return settings

    @contextmanager
    def killed(self, broker_id: int) -> Iterator[None]:
        """Kills a broker, and starts it again at the end of the block."""
        self.brokers[broker_id - 1].kill()
        try:
            yield
        finally:
            self.brokers[broker_id - 1].start()

    def login(self, user: str) -> dict[str, str]:
        sasl = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "SCRAM-SHA-256", "sasl_username": user, "sasl_password": PASSWORD}
        return sasl | {"bootstrap_servers": ",".join(self.sasl)}

    def leaders(self, topic: str, **settings: str) -> dict[int, int]:
        admin = AdminClient(self.client(**settings))
        return {index: each.leader for index, each in admin.list_topics(topic, DEADLINE_S).topics[topic].partitions.items()}

    def owners(self, topic: str) -> dict[int, int]:
        """The client id "klamm" has no zone."""
        return self.leaders(topic, client_id="klamm")

    def await_leader(self, topic: str, zone: str, **settings: str) -> None:
        wait_for(f"zone {zone} leads all of {topic}", lambda: set(self.leaders(topic, **settings).values()) == {BROKER_IDS[zone]})

    def create_proxied(self, topic: str, config: dict[str, str] | None = None) -> int:
        """Creates a topic, and returns a partition whose owner is in zone c."""
        create_topic(self, topic, PARTITIONS, config)
        self.await_leader(topic, "a")
        found: list[int] = []

        def find() -> list[int]:
            found.extend(index for index, owner in self.owners(topic).items() if owner == BROKER_IDS["c"])
            return found

        wait_for("a partition has its owner in zone c", find)
        return found[0]

    def puts(self) -> list[int]:
        return self.counter('klamm_store_requests_total{.*request="put".*}')

    def counter(self, pattern: str) -> list[int]:
        """For each broker, the sum of the series that match a regular expression."""
        headers = {"Authorization": "Basic " + base64.b64encode(f"analyst:{PASSWORD}".encode()).decode()}
        counts = []
        for address in self.http:
            with urllib.request.urlopen(urllib.request.Request(f"http://{address}/metrics", headers=headers)) as response:
                rows = re.findall(rf"^{pattern}\S* (\d+)", response.read().decode(), re.MULTILINE)
            counts.append(sum(map(int, rows)))
        return counts


@contextmanager
def running(settings: dict[str, str]) -> Iterator[ZonedCluster]:
    with ExitStack() as stack:
        backend = Backend(S3, {"store": "{}"} | ZONE_SETTINGS | settings, replicas=len(BROKER_IDS))
        cluster = ZonedCluster(stack, KLAMM, backend, NEWEST_LEVEL, "127.0.0.1", PORTS)
        stack.callback(cluster.check_logs)
        cluster.start()
        cluster.klamm("user", "set", "analyst", "--password", PASSWORD)
        yield cluster


def stored(cluster: Cluster, topic: str, partitions: int = PARTITIONS) -> list[list[bytes]]:
    """The committed values of each partition."""
    return [[each.value() for each in messages] for messages in read(cluster, [(topic, index) for index in range(partitions)]).values()]
