"""Copies one topic of an Apache Kafka with `klamm mirror` into a Klamm, and with MirrorMaker 2 into a second Kafka.

  bench/run mirror                                  5 GB; needs 11 GB of disk
  KLAMM_BIN=/tmp/klamm bench/run mirror --megabytes 100
  bench/run mirror --mirror-maker tasks.max=4 --mirror-maker producer.override.batch.size=1000000

bench/README.md has the method. The exit status is 1 if a copy failed or is incomplete, and 2 if the run could not start."""

import argparse
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from brokers import subjects, tools, usage
from brokers.cluster import Cluster, launch
from brokers.errors import BenchError
from brokers.processes import ENVIRONMENT, Server, run
from brokers.subjects import KAFKA_VERSION, Subject

from . import PACKAGE, experiment
from .cli import positive
from .experiment import Figures, Table
from .meter import Meter
from .mirror_maker import MirrorMaker
from .rows import Scenario, Workload
from .scenarios import QUIET_AFTER_PRODUCE_S
from .topic import Loads, Topic

# Maven Central had no connect-mirror of KAFKA_VERSION.
MIRROR_MAKER_VERSION = "4.3.2"
PARTITIONS = 12
WARM_UP_MEGABYTES_MAX = 300
FILL_S_MAX = 1800
POLL_S = 0.2
STALL_S_MAX = 60
# The source and one copy, with their headers and indexes.
STORED_PER_BYTE_MAX = 2.1
RATE = "MB/s"
COPIER_CPU = "CPU s: the copier (Klamm's is also the target)"
TOTAL_CPU = "CPU s: copier and target"


@dataclass(frozen=True)
class Copier:
    """`process` is the target's own if the target copies."""

    target: Cluster
    process: Server
    start: Callable[[str], object]
    stop: Callable[[], object]


def fill(source: Cluster, loads: Loads, workload: Workload) -> Topic:
    topic = Topic(source, loads, workload)
    loads.admin.call({"operation": "create", **topic.job})
    produced = topic.produce()
    print(f"produced {produced['bytes'] / 1e6:.0f} MB in {produced['seconds']:.0f} s", file=sys.stderr)
    return topic


def write_back(folder: Path) -> None:
    """Else the kernel would write the source's pages during the first copy. They stay in the page cache."""
    for path in filter(lambda path: path.suffix == ".log", usage.files(folder)):
        with path.open("rb") as file:
            os.fdatasync(file.fileno())


def copy(topic: Topic, copier: Copier) -> Topic:
    """Starts the copier, and returns the target's topic once it has as many records as the source's."""
    copied = Topic(copier.target, topic.loads, topic.workload)
    copied.job["topic"], copied.acknowledged = topic.job["topic"], topic.acknowledged
    copier.start(str(topic.job["topic"]))
    records, progressed_at = 0.0, time.monotonic()
    while (found := copied.describe()["records"]) < topic.acknowledged["records"]:
        copier.process.check()
        if found > records:
            records, progressed_at = found, time.monotonic()
        elif time.monotonic() - progressed_at > STALL_S_MAX:
            raise BenchError(f"{records:.0f} of {topic.acknowledged['records']:.0f} records were copied, then none for {STALL_S_MAX} s")
        time.sleep(POLL_S)
    return copied


def measure(warm_up: Topic, topic: Topic, copier: Copier, warnings: list[str]) -> Figures:
    copy(warm_up, copier)
    copier.stop()
    meter = Meter(copier.target, warnings)
    pids = [copier.process.process.pid, *copier.target.pids(), *topic.cluster.pids()]
    before, began = [usage.cpu_s(pid) for pid in pids], time.monotonic()
    copied = copy(topic, copier)
    seconds = time.monotonic() - began
    meter.settle(QUIET_AFTER_PRODUCE_S)
    copier_s, target_s, source_s = (usage.cpu_s(pid) - earlier for pid, earlier in zip(pids, before, strict=True))
    copier_mb, target_mb = (usage.peak_resident_bytes(pid) / 1e6 for pid in pids[:2])
    is_separate = pids[0] != pids[1]
    copied.verify()
    return {
        "seconds": seconds,
        RATE: topic.acknowledged["bytes"] / 1e6 / seconds,
        COPIER_CPU: copier_s,
        "CPU s: a separate target": target_s if is_separate else None,
        TOTAL_CPU: copier_s + target_s * is_separate,
        "CPU s: the source": source_s,
        "peak resident MB: the copier": copier_mb,
        "peak resident MB: a separate target": target_mb if is_separate else None,
        "records read back and verified": int(topic.acknowledged["records"]),
    }


@contextmanager
def klamm_copier(subject: Subject, source: Cluster, folder: Path) -> Iterator[Copier]:
    with launch(subject, 1, None, folder) as target:
        target.wait_for_listeners()
        broker = target.brokers[0]

        def mirror(*words: str) -> str:
            return run([broker.command[0], "mirror", *words, "-b", target.bootstrap], ENVIRONMENT)

        def start(topic: str) -> str:
            return mirror("start", "--from", source.bootstrap, "--topics", topic, "--name", topic)

        # The warm-up's mirror stays, idle.
        yield Copier(target, broker, start, lambda: None)


@contextmanager
def mirror_maker_copier(kafka: Subject, source: Cluster, folder: Path, class_path: str, settings: dict[str, str]) -> Iterator[Copier]:
    with launch(kafka, 1, None, folder) as target, ExitStack() as stack:
        worker = MirrorMaker(stack, class_path, folder, source.bootstrap, target.bootstrap, settings)
        target.wait_for_listeners()
        worker.wait_until_ready()
        yield Copier(target, worker.server, worker.start, worker.stop)


def ratios(runs: dict[str, Figures], builds: Sequence[Subject], rival: Subject) -> Iterator[str]:
    for build in builds:
        if (ours := runs.get(build.label)) and (theirs := runs.get(rival.label)):
            rate, alone, total = ((ours[name] or 0) / (theirs[name] or 1) for name in (RATE, COPIER_CPU, TOTAL_CPU))
            cpu = f"{alone:.0%} of the CPU time of MirrorMaker alone, and {total:.0%} of that with its target"
            yield f"{build.label}: {rate:.2f} times the throughput, at {cpu}"


def mirror(arguments: argparse.Namespace, loads: Loads, table: Table) -> None:
    megabytes, version = arguments.megabytes, arguments.mirror_maker_version
    warm_up_megabytes = min(megabytes / 2, WARM_UP_MEGABYTES_MAX)
    needed, free = (megabytes + warm_up_megabytes) * 1e6 * STORED_PER_BYTE_MAX, shutil.disk_usage(loads.folder).free
    if free < needed:
        room = f"{needed / 1e9:.1f} GB, but {loads.folder.parent} has {free / 1e9:.1f} GB free"
        raise BenchError(f"the source and a copy need {room}; choose another --folder, or fewer --megabytes")
    builds, settings = experiment.builds(arguments), {"tasks.max": str(PARTITIONS)} | dict(arguments.mirror_maker)
    class_path = tools.class_path("mirror-maker", PACKAGE / "mirror_maker.xml", version)
    kafka = subjects.kafka("MirrorMaker 2", arguments.kafka_version, tools.kafka_class_path(arguments.kafka_version), flush=False)
    table.about += f" Kafka {arguments.kafka_version} is filled by {arguments.client}."
    table.about += f" MirrorMaker {version} has {', '.join(map('='.join, settings.items()))}."
    workload = Workload(Scenario.THROUGHPUT, 1, PARTITIONS, megabytes, FILL_S_MAX, arguments.client)
    case, folder = f"{megabytes:g} MB", loads.folder / "target"
    with launch(kafka, 1, None, loads.folder / "source") as source:
        source.wait_for_listeners()
        warm_up, topic = fill(source, loads, replace(workload, megabytes=warm_up_megabytes)), fill(source, loads, workload)
        write_back(source.data)
        copiers = [(build, klamm_copier(build, source, folder)) for build in builds]
        for subject, launching in [*copiers, (kafka, mirror_maker_copier(kafka, source, folder, class_path, settings))]:
            warnings = list[str]()
            with table.attempt(case, subject), launching as copier:
                table.add(case, subject, measure(warm_up, topic, copier, warnings), warnings)
    table.notes += ratios(table.runs.get(case, {}), builds, kafka)


def setting(text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not equals:
        raise argparse.ArgumentTypeError(f"{text} is not KEY=VALUE")
    return key, value


def main() -> int:
    parser = experiment.new_parser(__doc__)
    add = parser.add_argument
    add("--megabytes", type=positive, default=5000, metavar="N", help="what the topic holds (default: %(default)s)")
    add("--client", choices=("java", "librdkafka"), default="java", help="fills the source, and reads the copies (default: %(default)s)")
    add("--mirror-maker", type=setting, action="append", default=[], metavar="KEY=VALUE", help="of the connector; may be repeated")
    add("--kafka-version", default=KAFKA_VERSION, metavar="VERSION", help="of the brokers and the Java client (default: %(default)s)")
    add("--mirror-maker-version", default=MIRROR_MAKER_VERSION, metavar="VERSION", help="(default: %(default)s)")
    arguments = parser.parse_args()
    if not arguments.binary and (binary := os.environ.get("KLAMM_BIN")):
        arguments.binary = [f"klamm={binary}"]
    return experiment.run(arguments, mirror, java=arguments.client == "java")
