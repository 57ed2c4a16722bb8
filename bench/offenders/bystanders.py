"""The producers whose latency is measured. Each sends records on a schedule, and returns their latencies in seconds.

Latency runs from a record's planned time, so a stall counts for each record that it delays."""

import select
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial

from brokers.errors import BenchError

from . import wire
from .broker import Broker, expect
from .rows import batch

TOPIC = "bystander"
VALUE = bytes(100)

# The arguments are the broker, the records per second, and their number.
Bystander = Callable[[Broker, int, int], list[float]]


def librdkafka(broker: Broker, rate: int, total: int) -> list[float]:
    """A real client with its default settings, which wait 5 ms for a batch to fill."""
    try:
        from confluent_kafka import Producer
    except ImportError as error:
        raise BenchError("this bystander needs `pip install confluent-kafka`; `--bystander raw` does not") from error
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{broker.kafka_port}"})
    producer.list_topics(TOPIC, timeout=wire.TIMEOUT_S)
    latencies: list[float] = []
    errors: list[object] = []

    def delivered(planned: float, error: object, _: object) -> None:
        latencies.append(time.monotonic() - planned)
        if error is not None:
            errors.append(error)

    start = time.monotonic()
    for index in range(total):
        planned = start + index / rate
        while (wait_s := planned - time.monotonic()) > 0:
            producer.poll(wait_s)
        producer.produce(TOPIC, VALUE, partition=0, on_delivery=partial(delivered, planned))
    # `flush` would send the last batch early.
    deadline = time.monotonic() + wire.TIMEOUT_S
    while len(latencies) < total and time.monotonic() < deadline:
        producer.poll(0.1)
    expect(len(latencies) == total and not errors, "that the bystander's records are written", errors)
    return latencies


def raw(broker: Broker, rate: int, total: int) -> list[float]:
    """One request for each record, without waiting for the previous response."""
    request = wire.produce(TOPIC, [batch(wire.record(VALUE))], wire.ACKS_ALL)
    sent = 0
    latencies: list[float] = []
    with closing(wire.Connection(broker.kafka_port)) as connection:
        start = time.monotonic()
        while len(latencies) < total:
            wait_s = start + sent / rate - time.monotonic() if sent < total else wire.TIMEOUT_S
            if select.select([connection.socket], [], [], max(wait_s, 0))[0]:
                errors = wire.produce_errors(connection.receive())
                latencies.append(time.monotonic() - start - len(latencies) / rate)
                expect(errors == [0], "that the bystander's record is written", errors)
            elif sent < total:
                connection.socket.sendall(request)
                sent += 1
            else:
                raise BenchError(f"the bystander got no response for {wire.TIMEOUT_S} s")
    return latencies


BYSTANDERS: dict[str, Bystander] = {"librdkafka": librdkafka, "raw": raw}
