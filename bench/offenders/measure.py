"""Measures one row: the bystander alone, and then beside the offenders."""

import math
import multiprocessing
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPException
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess

from brokers import usage
from brokers.errors import BenchError

from . import bystanders, wire
from .broker import Broker, Client
from .bystanders import Bystander
from .rows import TAG, Request, Row

FAILURES = (BenchError, OSError, HTTPException)
WARM_UP_S = 0.5


@dataclass(frozen=True)
class Report:
    """An offender's completed requests, and the CPU time that it spent on them."""

    requests: int
    cpu_s: float


@dataclass(frozen=True)
class Result:
    alone_p99_ms: float
    loaded_p99_ms: float
    requests: int
    # The broker's CPU time for one offender request, without the bystander's share.
    request_cpu_ms: float
    broker_cores: float
    offender_cores: float
    peak_bytes: int

    @property
    def ratio(self) -> float:
        return self.loaded_p99_ms / self.alone_p99_ms


def bystander_p99_ms(bystander: Bystander, broker: Broker, rate: int, seconds: float) -> float:
    warm_up = math.ceil(rate * WARM_UP_S)
    counted = sorted(bystander(broker, rate, warm_up + math.ceil(rate * seconds))[warm_up:])
    return counted[math.ceil(len(counted) * 0.99) - 1] * 1000


def offend(broker: Broker, request: Request, index: int, pipe: Connection) -> None:
    """Repeats the request, at least once, until a message arrives on the pipe. Then it sends back a Report, or the error's text."""
    requests, cpu_before_s = 0, time.process_time()
    try:
        client = Client(broker)
        while requests == 0 or not pipe.poll():
            request(client, f"t{index}_{requests}".ljust(len(TAG), "_").encode())
            requests += 1
        pipe.send(Report(requests, time.process_time() - cpu_before_s))
    except FAILURES as error:
        pipe.send(f"offender {index}, request {requests + 1}: {error}")


@contextmanager
def offenders(broker: Broker, request: Request, count: int) -> Iterator[list[Connection]]:
    """Starts the offenders, and yields a pipe to each. They are forked, so they inherit the prebuilt request."""
    context = multiprocessing.get_context("fork")
    pipes = [context.Pipe() for _ in range(count)]
    started: list[BaseProcess] = []
    try:
        for index, (_, child_end) in enumerate(pipes):
            process = context.Process(target=offend, args=(broker, request, index, child_end))
            process.start()
            started.append(process)
        yield [parent_end for parent_end, _ in pipes]
    finally:
        for each in started:
            each.kill()
            each.join()


def stop(pipes: list[Connection]) -> list[Report]:
    """Lets each offender finish its request, so that every request's response is checked."""
    for pipe in pipes:
        pipe.send(None)
    reports = []
    for pipe in pipes:
        report = pipe.recv() if pipe.poll(wire.TIMEOUT_S) else f"an offender did not report within {wire.TIMEOUT_S} s"
        if not isinstance(report, Report):
            raise BenchError(report)
        reports.append(report)
    return reports


def measure(broker: Broker, row: Row, bystander: Bystander, offender_count: int, rate: int, seconds: float) -> Result:
    with closing(Client(broker)) as client:
        client.create_topic(bystanders.TOPIC)
        request = row(client)

    cpu_before_s = usage.cpu_s(broker.pid)
    alone_p99_ms = bystander_p99_ms(bystander, broker, rate, seconds)
    alone_cpu_s = usage.cpu_s(broker.pid) - cpu_before_s

    start, cpu_before_s = time.monotonic(), usage.cpu_s(broker.pid)
    with offenders(broker, request, offender_count) as pipes:
        loaded_p99_ms = bystander_p99_ms(bystander, broker, rate, seconds)
        reports = stop(pipes)
        elapsed_s, loaded_cpu_s = time.monotonic() - start, usage.cpu_s(broker.pid) - cpu_before_s

    requests = sum(report.requests for report in reports)
    return Result(
        alone_p99_ms=alone_p99_ms,
        loaded_p99_ms=loaded_p99_ms,
        requests=requests,
        request_cpu_ms=(loaded_cpu_s - alone_cpu_s) / requests * 1000,
        broker_cores=loaded_cpu_s / elapsed_s,
        offender_cores=sum(report.cpu_s for report in reports) / elapsed_s,
        peak_bytes=usage.peak_resident_bytes(broker.pid),
    )
