"""Adds two brokers to one that serves 12 partitions from MinIO under a light load, and measures what moves, with no command.

  bench/run scale-out                               400 MB
  bench/run scale-out --megabytes 400,4000          a cluster for each size
  bench/run scale-out --binary old=/tmp/klamm --binary new=target/release/klamm

bench/README.md has the method. The exit status is 1 if a run failed, and 2 if none could start."""

import argparse
import shutil
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace

from brokers import tools, usage
from brokers.cluster import Cluster, join, launch
from brokers.errors import BenchError
from brokers.subjects import minio_traffic_bytes
from klamm_harness import claim_port

from . import experiment
from .cli import positive
from .experiment import Figures, Table
from .loads import Reply
from .meter import Meter
from .rows import IDEMPOTENT, Scenario, Workload, full_batches
from .scenarios import QUIET_AFTER_PRODUCE_S
from .topic import Loads, Topic, new_topic

PARTITIONS = 12
JOINING = 2
# A record for each partition every 20 ms.
LIGHT_LOAD = Workload(Scenario.LATENCY, 1, PARTITIONS, record_bytes=100, round_robin=True, producer=IDEMPOTENT, records_per_s=600)
# How long the load runs before the brokers start.
LEAD_IN_S = 1
FILL_S_MAX = 1800
# The store has a record in a journal entry and in a segment, until the journal is trimmed.
STORED_PER_BYTE_MAX = 2


@dataclass(frozen=True)
class Window:
    """One period of the light load. `leaders` is the reply to `watch_leaders`; times are those of the monotonic clock."""

    produced: Reply
    leaders: Reply
    started_at: float
    ready_at: list[float]
    loopback_bytes: int
    store_read_bytes: float
    store_put_bytes: float


def observe(cluster: Cluster, topic: Topic, ports: Sequence[int], stack: ExitStack) -> Window:
    """Runs the light load, and starts a broker on each of `ports` meanwhile. They live as long as `stack`."""
    admin, seconds = topic.loads.admin, topic.workload.seconds
    read, put = minio_traffic_bytes(cluster.endpoint)
    sent, before = usage.loopback_bytes(), topic.describe()["records"]
    topic.start_producing()
    topic.wait_for_timed_records(before)
    admin.submit({"operation": "watch_leaders", "seconds": seconds, **topic.job})
    time.sleep(LEAD_IN_S)
    started_at = time.monotonic()
    ready_at = cluster.ready_times([stack.enter_context(join(cluster, port)) for port in ports], interval_s=0.005)
    produced, leaders = topic.finish_producing(), admin.result(seconds)
    cluster.check()
    sent = usage.loopback_bytes() - sent
    read_after, put_after = minio_traffic_bytes(cluster.endpoint)
    return Window(produced, leaders, started_at, ready_at, sent, read_after - read, put_after - put)


def figures_of(control: Window, joined: Window, ports: Sequence[int]) -> Figures:
    """`ports` are those of all brokers, the first one's first."""
    figures: Figures = {f"partitions that broker {n} leads": int(joined.leaders.get(f"led.{port}", 0)) for n, port in enumerate(ports, 1)}
    for n, (port, ready_at) in enumerate(zip(ports[1:], joined.ready_at, strict=True), 2):
        leads_at = joined.leaders.get(f"leads_at.{port}")
        figures[f"broker {n}: start until ready, s"] = ready_at - joined.started_at
        figures[f"broker {n}: ready until it leads, s"] = None if leads_at is None else leads_at - ready_at
    for name, window in (("", joined), (", control", control)):
        figures[f"longest pause of acknowledgements{name}, ms"] = window.produced["pause_ms"]
        figures[f"slowest acknowledgement{name}, ms"] = window.produced["max_ms"]
        figures[f"over the network{name}, MB"] = window.loopback_bytes / 1e6
        figures[f"read from the store{name}, MB"] = window.store_read_bytes / 1e6
        figures[f"put to the store{name}, MB"] = window.store_put_bytes / 1e6
    return figures


def measure(cluster: Cluster, loads: Loads, megabytes: float, seconds: float, warnings: list[str]) -> Figures:
    history = replace(full_batches(Scenario.THROUGHPUT, 1, PARTITIONS, 1_000_000, megabytes), seconds=FILL_S_MAX)
    with ExitStack() as stack, new_topic(cluster, loads, history) as topic:
        filled = topic.produce()
        Meter(cluster, warnings, QUIET_AFTER_PRODUCE_S)
        light = topic.with_workload(replace(LIGHT_LOAD, seconds=seconds))
        # The fill's last records are sealed, and so put again, only when more entries follow. That is no part of a move.
        warm_up = light.produce()
        control = observe(cluster, light, [], stack)
        ports = [claim_port(stack) for _ in range(JOINING)]
        joined = observe(cluster, light, ports, stack)
        parts = (filled, warm_up, control.produced, joined.produced)
        topic.acknowledged = {key: sum(part[key] for part in parts) for key in ("records", "bytes", "checksum")}
        topic.acknowledged["checksum"] %= 2**32
        topic.verify()
    if joined.leaders["changed_at"] > joined.started_at + seconds - LEAD_IN_S - 2:
        warnings.append("leaders still changed in the last 2 s of the load; raise --seconds")
    first_port = int(cluster.bootstrap.rpartition(":")[2])
    return figures_of(control, joined, [first_port, *ports]) | {"read back and verified, MB": topic.acknowledged["bytes"] / 1e6}


def scale_out(arguments: argparse.Namespace, loads: Loads, table: Table) -> None:
    needed, free = arguments.megabytes[-1] * 1e6 * STORED_PER_BYTE_MAX, shutil.disk_usage(loads.folder).free
    if free < needed:
        room = f"{needed / 1e9:.1f} GB, but {loads.folder.parent} has {free / 1e9:.1f} GB free"
        raise BenchError(f"the store needs {room}; choose another --folder, or fewer --megabytes")
    table.about += f" Each window is {arguments.seconds:g} s of load; in the control, no broker joins."
    builds = experiment.builds(arguments, tools.installed("minio", "minio/minio", update=False))
    for megabytes in arguments.megabytes:
        for subject in builds:
            case, warnings = f"{megabytes:g} MB", list[str]()
            with table.attempt(case, subject), launch(subject, 1, None, loads.folder / "cluster") as cluster:
                cluster.wait_for_listeners()
                table.add(case, subject, measure(cluster, loads, megabytes, arguments.seconds, warnings), warnings)


def main() -> int:
    parser = experiment.new_parser(__doc__)
    add = parser.add_argument
    add("--megabytes", type=experiment.sizes, default="400", metavar="N,…", help="what the topic holds (default: %(default)s)")
    add("--seconds", type=positive, default=10, metavar="N", help="the length of each of the three windows of load (default: %(default)s)")
    arguments = parser.parse_args()
    if arguments.seconds < LEAD_IN_S + 3:
        parser.error(f"--seconds must be at least {LEAD_IN_S + 3}")
    return experiment.run(arguments, scale_out)
