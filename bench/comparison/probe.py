"""When a cluster accepts writes again, without a client's metadata refresh and backoff."""

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from brokers.errors import BenchError

from . import wire

INTERVAL_S = 0.02


def first_writes(addresses: Sequence[str], topic: str, partition: int) -> list[float]:
    """Offers each broker an empty record until one accepts. Returns the monotonic time of each acknowledgement."""
    acknowledged_at: list[float] = []
    deadline = time.monotonic() + wire.TIMEOUT_S

    def offer(address: str) -> None:
        with wire.connect(address) as connection:
            while not acknowledged_at and time.monotonic() < deadline:
                if wire.produce_empty_record(connection, topic, partition):
                    acknowledged_at.append(time.monotonic())
                time.sleep(INTERVAL_S)

    with ThreadPoolExecutor(len(addresses)) as pool:
        list(pool.map(offer, addresses))
    if not acknowledged_at:
        raise BenchError(f"no broker accepted a write within {wire.TIMEOUT_S} s")
    return acknowledged_at
