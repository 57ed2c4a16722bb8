"""Runs instances of Totals.java, feeds them orders, and compares their output and stores with the totals of those orders."""

import json
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Event
from typing import Any

from confluent_kafka import TopicPartition
from groups import Group
from klamm_harness import CACHE, eventually
from wire import CLASSPATH

PRICES = {f"product-{index}": index + 2 for index in range(12)}
SESSION_TIMEOUT_MS = 6000
RECOVERY_SECONDS = 180
JAVA = ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256m", "-Xlog:disable"]
JAVA += [f"-XX:SharedArchiveFile={CACHE}/java/classes.jsa", "-Dorg.slf4j.simpleLogger.showDateTime=true"]
SETTINGS = {
    "processing.guarantee": "exactly_once_v2",
    "commit.interval.ms": 500,
    # Without a cache, each order yields one output record.
    "statestore.cache.max.bytes": 0,
}
CLASSIC_SETTINGS = {"num.standby.replicas": 1, "consumer.session.timeout.ms": SESSION_TIMEOUT_MS, "consumer.heartbeat.interval.ms": 500}


class Application:
    """An instance is named by the port of its `application.server`. Nothing listens there or connects to it."""

    def __init__(self, stack: ExitStack, group: Group, classes: Path, folder: Path, protocol: str) -> None:
        self.stack, self.group, self.classes, self.folder, self.protocol = stack, group, classes, folder, protocol
        self.target, self.output = group.target, f"{group.id}-out"
        self.instances: dict[int, subprocess.Popen[str]] = {}
        self.orders: Counter[str] = Counter()
        self.revenue: Counter[str] = Counter()
        self.delivery_errors: list[object] = []
        if protocol == "streams":
            group.configure(num_standby_replicas=1, session_timeout_ms=SESSION_TIMEOUT_MS)
        self.target.create(self.output, 1)
        self.consumer = stack.enter_context(self.target.consumer(isolation_level="read_committed", fetch_wait_max_ms=500))
        self.consumer.assign([TopicPartition(self.output, 0, 0)])
        self.totals = dict.fromkeys(PRICES, "0 0")
        # The source has four partitions, so the join only works if the repartition topic follows the table.
        self.target.create(prices := f"{group.id}-prices", 3)
        self.producer = self.target.producer(linger_ms=100, enable_idempotence=True, partitioner="murmur2")
        for product, price in PRICES.items():
            # Kafka Streams reads the older records first, so every order finds its price.
            self.produce(prices, product, str(price), timestamp=int(time.time() - 60) * 1000)
        self.flush()

    def produce(self, topic: str, key: str, value: str, **fields: object) -> None:
        self.producer.produce(topic, value, key, on_delivery=lambda error, _: self.delivery_errors.append(error), **fields)

    def flush(self) -> None:
        assert self.producer.flush(RECOVERY_SECONDS) == 0
        assert not any(self.delivery_errors)

    def order_each_product(self) -> None:
        for product, price in PRICES.items():
            quantity = self.orders.total() + 1
            self.produce(self.group.source, str(quantity), f"{product} {quantity}")
            self.orders[product] += 1
            self.revenue[product] += quantity * price

    @contextmanager
    def traffic(self) -> Iterator[None]:
        """Orders arrive throughout the block, so a kill is likely to interrupt a transaction."""
        done = Event()

        def feed() -> None:
            while not done.wait(0.3):
                self.order_each_product()

        with ThreadPoolExecutor(1) as pool:
            feeder = pool.submit(feed)
            try:
                self.await_progress()
                yield
            finally:
                done.set()
            feeder.result()

    def start(self, port: int, threads: int = 1) -> None:
        settings = {**SETTINGS, **(CLASSIC_SETTINGS if self.protocol == "classic" else {})}
        settings |= {"bootstrap.servers": self.target.address, "application.id": self.group.id, "group.protocol": self.protocol}
        settings |= {"application.server": f"127.0.0.1:{port}", "state.dir": self.folder / f"state-{port}", "num.stream.threads": threads}
        command = [*JAVA, "-cp", f"{CLASSPATH}:{self.classes}", "Totals", *(f"{key}={value}" for key, value in settings.items())]
        with open(self.folder / f"instance-{port}.log", "a") as log:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
        self.instances[port] = self.stack.enter_context(process)
        self.stack.callback(process.kill)

    def kill(self, port: int) -> None:
        process = self.instances.pop(port)
        process.kill()
        process.wait()

    def close(self, port: int) -> None:
        process = self.instances.pop(port)
        process.communicate(timeout=RECOVERY_SECONDS)
        assert process.returncode == 0

    def query(self, port: int) -> Any:
        process = self.instances[port]
        print(*PRICES, file=process.stdin, flush=True)
        line = process.stdout and process.stdout.readline()
        assert line, f"instance {port} exited"
        response = json.loads(line)
        assert "ERROR" not in response["state"], f"instance {port} failed"
        return response

    def poll_output(self) -> dict[str, str]:
        """Returns each product's latest committed total. Its number of orders must count up without a gap or a repetition."""
        for port in self.instances:
            self.query(port)  # A failed instance ends the test at once.
        for message in self.consumer.consume(10_000, 0.3):
            assert not message.error(), message.error()
            product, total = message.key().decode(), message.value().decode()
            assert int(total.split()[0]) == int(self.totals[product].split()[0]) + 1, product
            self.totals[product] = total
        return self.totals

    def await_progress(self) -> None:
        """Waits until each product has more results than it has orders now."""
        before = self.orders.copy()

        def stalled() -> list[str]:
            totals = self.poll_output()
            return [each for each in PRICES if int(totals[each].split()[0]) <= before[each]]

        eventually(stalled, [], RECOVERY_SECONDS)

    def query_mismatch(self, expected: dict[str, str]) -> object:
        """Returns None if all instances name the same active and standby host for each product, and those hosts have its total."""
        responses = {port: self.query(port) for port in self.instances}
        hosts = responses[min(responses)]["hosts"]
        if any(each["state"] != "RUNNING" or each["hosts"] != hosts for each in responses.values()):
            return responses
        for product, ports in hosts.items():
            totals = [port in responses and responses[port]["totals"][product] for port in set(ports)]
            if totals != [expected[product]] * min(2, len(responses)):
                return product, ports, totals, expected[product]
        return None

    def assert_exact(self) -> None:
        """Sends a last round of orders. Then the output, the active stores and the standby stores must have the exact totals."""
        self.order_each_product()
        self.flush()
        expected = {product: f"{self.orders[product]} {self.revenue[product]}" for product in PRICES}
        eventually(self.poll_output, expected, RECOVERY_SECONDS)
        eventually(lambda: self.query_mismatch(expected), None, RECOVERY_SECONDS)
        assert self.poll_output() == expected
        eventually(lambda: [(kind, state) for kind, _, state in self.group.listed()], [(self.protocol, "Stable")])
