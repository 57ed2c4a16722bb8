"""One broker for all tests. Each test has subjects and topics of its own."""

import json
import os
import pathlib
import re
import subprocess
import time
import urllib.error
import urllib.request

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient

CACHE = pathlib.Path(os.environ.get("KLAMM_CACHE", pathlib.Path.home() / ".cache/klamm"))
KLAMM = os.environ.get("KLAMM_BIN", f"{os.environ.get('CARGO_TARGET_DIR', pathlib.Path(__file__).parents[3] / 'target')}/debug/klamm")
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith("KLAMM_")}


class Broker:
    cache = CACHE

    def __init__(self, folder):
        command = [KLAMM, "serve", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--set", "postgres="]
        with open(folder / "log", "w") as log:
            self.process = subprocess.Popen(command, cwd=folder, env=CLEAN, stdout=subprocess.PIPE, stderr=log)
        assert self.process.stdout.readline(), (folder / "log").read_text()
        started = next(line for line in (folder / "log").read_text().splitlines() if "broker started" in line)
        self.address, http = (re.search(rf'{name}="?([\d.:]+)', started)[1] for name in ["address", "http"])
        self.url = f"http://{http}"

    def registry(self):
        """A client with an empty cache."""
        return SchemaRegistryClient({"url": self.url})

    def call(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/vnd.schemaregistry.v1+json"}, method=method)
        try:
            response = urllib.request.urlopen(request)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, json.load(response)

    def klamm(self, *arguments, lines=""):
        done = subprocess.run([KLAMM, "-b", self.address, *arguments], env=CLEAN, input=lines, text=True, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def produce(self, topic, values, headers=None, **configs):
        """Sends the values as one batch, and returns each one's error."""
        producer, errors = Producer({"bootstrap.servers": self.address, "linger.ms": 5000} | configs), []
        producer.list_topics(topic, timeout=60)
        for value in values:
            producer.produce(topic, value, partition=0, headers=headers, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
        return errors

    def consume(self, topic, count):
        consumer, messages = Consumer({"bootstrap.servers": self.address, "group.id": "unused", "enable.auto.commit": False}), []
        consumer.assign([TopicPartition(topic, 0, 0)])
        until = time.monotonic() + 60
        while len(messages) < count and time.monotonic() < until:
            messages += [message for message in consumer.consume(count, 0.1) if not message.error()]
        consumer.close()
        assert len(messages) == count
        return messages


@pytest.fixture(scope="session")
def broker(tmp_path_factory):
    broker = Broker(tmp_path_factory.mktemp("broker"))
    yield broker
    broker.process.kill()
    broker.process.wait()
